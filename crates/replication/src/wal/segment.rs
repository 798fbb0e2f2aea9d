//! The format of a *segment*, which is one file of the WAL: a header, followed by frames. `docs/internals/wal.md` lists the
//! fields.
//!
//! A *position* is a byte offset in the WAL, counted across segments. Checksums depend on the position, so a block that
//! the file system has misplaced or reused is never accepted.

use bytes::BufMut as _;
use shard_cache_membership::identity::BootId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::fields::{Fields, put_bytes};
use crate::key::{KeyHash, Partitioner};

/// The newest format. This release reads all formats up to this one.
pub const FORMAT_VERSION: u16 = 5;
const MAGIC: &[u8] = b"SCLOG\0";
/// No header is longer, in bytes.
pub(super) const HEADER_BYTES_MAX: u64 = 4096;
pub(super) const FRAME_HEADER_BYTES: usize = 24;

pub(super) fn name_of(start: u64) -> String {
    format!("{start:016x}.wal")
}

/// The position at which the segment with this file name begins. `None` for other files.
pub(super) fn start_of(name: &str) -> Option<u64> {
    let start = u64::from_str_radix(name.strip_suffix(".wal")?, 16).ok()?;
    (name_of(start) == name && start < 1 << 63).then_some(start)
}

/// The node that writes a WAL, and the settings on which its contents depend.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Identity {
    pub cluster_id: String,
    pub node_name: String,
    pub boot_id: BootId,
    pub slots: u16,
    pub key_hash: KeyHash,
    pub replication_factor: u8,
    pub write_quorum: u8,
}

impl Identity {
    pub(super) const fn partitioner(&self) -> Partitioner {
        Partitioner {
            slots: self.slots,
            key_hash: self.key_hash,
        }
    }

    /// The format that the node writes. Format 5 only adds the key hash, so earlier releases can read a log with the default.
    pub(super) const fn format_version(&self) -> u16 {
        match self.key_hash {
            KeyHash::Xxh3 => 4,
            KeyHash::Redis => 5,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Header {
    pub format_version: u16,
    pub identity: Identity,
    /// See [`super::Disk::machine_boot`].
    pub machine_boot: String,
    /// In milliseconds since the Unix epoch.
    pub created_millis: u64,
    /// Whether the node had no data before this segment.
    pub starts_empty: bool,
    /// Whether the node had not decided yet if it uses its data. An item with the node time marks the decision.
    pub is_recovering: bool,
}

/// Why bytes are no header or frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Invalid {
    /// They are the beginning of one.
    CutOff,
    Damaged,
    /// Only releases that know this format version can read the segment.
    NewerFormat(u16),
}

impl Header {
    pub(super) fn encode(&self, start: u64) -> Vec<u8> {
        let (identity, mut body) = (&self.identity, Vec::new());
        body.put_u64_le(self.created_millis);
        let is_redis = identity.key_hash == KeyHash::Redis;
        body.put_u8(
            u8::from(self.starts_empty)
                | u8::from(self.is_recovering) << 1
                | u8::from(is_redis) << 2,
        );
        body.put_u64_le(identity.boot_id.0);
        body.put_u16_le(identity.slots);
        body.extend([identity.replication_factor, identity.write_quorum]);
        for text in [
            &identity.cluster_id,
            &identity.node_name,
            &self.machine_boot,
        ] {
            put_bytes(&mut body, text.as_bytes());
        }
        let mut out = MAGIC.to_vec();
        out.put_u16_le(self.format_version);
        // The oldest format version whose readers can read the segment.
        out.put_u16_le(self.format_version);
        put_bytes(&mut out, &body);
        out.put_u64_le(xxh3_64_with_seed(&out, start));
        out
    }

    /// Decodes the beginning of a segment. Also returns the header's length.
    pub(super) fn decode(segment: &[u8], start: u64) -> Result<(Self, usize), Invalid> {
        if segment.is_empty() {
            return Err(Invalid::CutOff);
        }
        let mut fields = Fields(segment.strip_prefix(MAGIC).ok_or(Invalid::Damaged)?);
        let mut outline = || Some((fields.u16()?, fields.u16()?, fields.bytes()?, fields.u64()?));
        // A header is shorter than a page, so the end of a process cannot cut it.
        let (format_version, oldest_reader, body, checksum) = outline().ok_or(Invalid::Damaged)?;
        let length = segment.len() - fields.0.len();
        if checksum != xxh3_64_with_seed(&segment[..length - 8], start) {
            return Err(Invalid::Damaged);
        }
        if oldest_reader > FORMAT_VERSION {
            return Err(Invalid::NewerFormat(oldest_reader));
        }
        let header = Self::decode_body(format_version, &mut Fields(body));
        Ok((header.ok_or(Invalid::Damaged)?, length))
    }

    fn decode_body(format_version: u16, body: &mut Fields<'_>) -> Option<Self> {
        let (created_millis, flags) = (body.u64()?, body.u8()?);
        Some(Self {
            format_version,
            created_millis,
            starts_empty: flags & 1 != 0,
            is_recovering: flags & 2 != 0,
            identity: Identity {
                boot_id: BootId(body.u64()?),
                slots: body.u16()?,
                key_hash: match flags & 4 {
                    0 => KeyHash::Xxh3,
                    _ => KeyHash::Redis,
                },
                replication_factor: body.u8()?,
                write_quorum: body.u8()?,
                cluster_id: body.text()?,
                node_name: body.text()?,
            },
            machine_boot: body.text()?,
        })
    }
}

/// Fills in the first [`FRAME_HEADER_BYTES`] of a frame. `synced` is the position up to which the WAL is synced.
pub(super) fn seal_frame(frame: &mut [u8], position: u64, synced: u64) {
    let (mut header, items) = frame.split_at_mut(FRAME_HEADER_BYTES);
    let length = items.len() as u32;
    let check = header_check(position, length, synced);
    header.put_u32_le(length);
    header.put_u32_le(check as u32);
    header.put_u64_le(synced);
    header.put_u64_le(xxh3_64_with_seed(items, check));
}

/// The header has its own checksum, so that a damaged length does not look like a frame that was cut off.
fn header_check(position: u64, length: u32, synced: u64) -> u64 {
    let fields = u128::from(length) << 64 | u128::from(synced);
    xxh3_64_with_seed(&fields.to_le_bytes(), position)
}

pub(super) struct Frame<'a> {
    /// The position up to which the WAL was synced when the frame was written.
    pub(super) synced: u64,
    pub(super) items: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Decodes the frame at the beginning of `bytes`.
    #[inline]
    pub(super) fn decode(bytes: &'a [u8], position: u64) -> Result<Self, Invalid> {
        let mut fields = Fields(bytes);
        let mut header = || Some((fields.u32()?, fields.u32()?, fields.u64()?, fields.u64()?));
        let (length, check, synced, checksum) = header().ok_or(Invalid::CutOff)?;
        let expected = header_check(position, length, synced);
        if check != expected as u32 || synced > position {
            return Err(Invalid::Damaged);
        }
        let items = fields.0.get(..length as usize).ok_or(Invalid::CutOff)?;
        (checksum == xxh3_64_with_seed(items, expected))
            .then_some(Self { synced, items })
            .ok_or(Invalid::Damaged)
    }
}
