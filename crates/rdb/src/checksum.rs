//! CRC-64 with the polynomial of Jones, as Redis computes it.

const POLYNOMIAL: u64 = 0x95ac_9329_ac4b_c9b5;

static TABLE: [u64; 256] = {
    let (mut table, mut step) = ([0; 256], 0);
    while step < 8 * table.len() {
        let byte = step / 8;
        let rest = if step % 8 == 0 {
            byte as u64
        } else {
            table[byte]
        };
        table[byte] = rest >> 1 ^ ((rest & 1) * POLYNOMIAL);
        step += 1;
    }
    table
};

/// Continues a checksum, which begins at 0.
pub(super) fn crc64(checksum: u64, bytes: &[u8]) -> u64 {
    bytes.iter().fold(checksum, |sum, byte| {
        TABLE[usize::from(sum as u8 ^ byte)] ^ sum >> 8
    })
}
