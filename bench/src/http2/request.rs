//! Writes the header blocks of requests. As in other HTTP/2 clients, the first request adds the common headers to the
//! server's dynamic table, so that later blocks take only a few bytes.

use super::hpack;
use crate::credentials::Credentials;

/// HPACK index of the newest entry of the dynamic table. The indexes 1 to 61 belong to the static table.
const NEWEST: usize = 62;
/// Encoded instruction that sets the size of the dynamic table to 0.
const NO_TABLE: u8 = 0x20;
/// Initial size of the dynamic table, in bytes.
const TABLE_BYTES: u32 = 4096;

/// Writes the header blocks of one connection.
#[derive(Debug)]
pub(super) struct RequestHeaders {
    /// Headers that all requests have.
    common: Vec<(&'static str, String)>,
    scheme: &'static str,
    /// Each path that has been requested, with the cached header block for further requests to this path.
    paths: Vec<(&'static str, Vec<u8>)>,
    /// Headers in the server's dynamic table, the oldest first.
    added: Vec<(&'static str, String)>,
    table: bool,
}

impl RequestHeaders {
    pub(super) fn new(authority: &str, timeout: &str, credentials: &Credentials) -> Self {
        let mut common = vec![
            (":authority", authority.to_owned()),
            ("te", "trailers".to_owned()),
            ("content-type", "application/grpc".to_owned()),
            ("grpc-timeout", timeout.to_owned()),
            ("user-agent", "shard-cache-bench".to_owned()),
        ];
        if let Some(token) = &credentials.token {
            common.push(("authorization", format!("Bearer {}", token.trim())));
        }
        Self {
            common,
            scheme: match credentials.tls {
                Some(_) => "https",
                None => "http",
            },
            paths: Vec::new(),
            added: Vec::new(),
            table: true,
        }
    }

    /// Processes the server's size limit for the dynamic table. If the limit is below the default, stops using the
    /// table.
    pub(super) fn limit_table(&mut self, bytes: u32) {
        if bytes < TABLE_BYTES && self.table {
            self.table = false;
            self.added.clear();
            self.paths.clear();
        }
    }

    /// Appends the block of a request to `path`.
    pub(super) fn write(&mut self, path: &'static str, out: &mut Vec<u8>) {
        if let Some((_, block)) = self.paths.iter().find(|(known, _)| *known == path) {
            out.extend_from_slice(block);
            return;
        }
        if !self.table && self.paths.is_empty() {
            out.push(NO_TABLE);
        }
        self.block(path, out);
        self.paths.push((path, Vec::new()));
        // New entries shift the indices in the dynamic table, so encode the cached blocks of all paths again.
        for number in 0..self.paths.len() {
            let mut block = Vec::new();
            self.block(self.paths[number].0, &mut block);
            self.paths[number].1 = block;
        }
    }

    fn block(&mut self, path: &str, out: &mut Vec<u8>) {
        hpack::encode_indexed(":method", "POST", out);
        hpack::encode_indexed(":scheme", self.scheme, out);
        field(&mut self.added, self.table, (":path", path), out);
        for (name, value) in &self.common {
            field(&mut self.added, self.table, (name, value), out);
        }
    }
}

/// Appends a header: by its index if it is in the dynamic table, otherwise as a literal name and value.
fn field(
    added: &mut Vec<(&'static str, String)>,
    table: bool,
    (name, value): (&'static str, &str),
    out: &mut Vec<u8>,
) {
    let position = added
        .iter()
        .position(|(known, text)| *known == name && text == value);
    match position {
        Some(position) => hpack::encode_index(NEWEST + added.len() - 1 - position, out),
        None if table => {
            hpack::encode_into_table(name, value, out);
            added.push((name, value.to_owned()));
        }
        None => hpack::encode(name, value, out),
    }
}

#[cfg(test)]
mod tests {
    use super::{super::hpack::Decoder, *};

    fn values(decoder: &mut Decoder, block: &[u8]) -> (Vec<String>, bool) {
        let (headers, unchanged) = decoder.decode(block).unwrap();
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
        let shown = headers
            .into_iter()
            .map(|(name, value)| text(name) + "=" + &text(value));
        (shown.collect(), unchanged)
    }

    #[test]
    fn later_blocks_are_short_and_mean_the_same() {
        let mut headers = RequestHeaders::new("node:8080", "500m", &Credentials::default());
        let mut decoder = Decoder::new();
        let mut lengths = Vec::new();
        let mut seen: Vec<Vec<String>> = Vec::new();
        for path in ["/a", "/a", "/b", "/a", "/b"] {
            let mut block = Vec::new();
            headers.write(path, &mut block);
            let (shown, _) = values(&mut decoder, &block);
            assert_eq!(
                shown[..3],
                [":method=POST", ":scheme=http", &format!(":path={path}")]
            );
            assert!(shown.contains(&"grpc-timeout=500m".to_owned()));
            lengths.push(block.len());
            seen.push(shown[3..].to_vec());
        }
        assert!(seen.iter().all(|one| *one == seen[0]), "{seen:?}");
        assert_eq!((lengths[1], lengths[3], lengths[4]), (8, 8, 8));
    }

    #[test]
    fn a_peer_without_a_table_gets_everything_in_full() {
        let mut headers = RequestHeaders::new("node:8080", "500m", &Credentials::default());
        let mut decoder = Decoder::new();
        let mut block = Vec::new();
        headers.write("/a", &mut block);
        values(&mut decoder, &block);
        headers.limit_table(0);
        for expected_unchanged in [false, true, true] {
            block.clear();
            headers.write("/a", &mut block);
            let (shown, unchanged) = values(&mut decoder, &block);
            assert_eq!((shown.len(), unchanged), (8, expected_unchanged));
        }
    }
}
