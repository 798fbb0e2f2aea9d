//! Interprets the header blocks of responses. Most blocks of a connection are identical. While the HPACK dynamic table
//! does not change, identical blocks have the same meaning, so this module decodes them only once.

use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue};
use shard_cache_client::ClientError;
use tonic::Status;

use super::hpack::{Decoder, Header};
use crate::{operation::Outcome, wire::ProtocolError};

/// Maximum number of cached blocks.
const KNOWN_MAX: usize = 16;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum ResponseState {
    /// The response has begun. These are the headers that precede its message.
    Begins,
    /// The call succeeded: `grpc-status: 0`.
    Done,
    Failed(Outcome),
}

/// Interprets the header blocks of one connection. The caller must pass all blocks in order, because each may change
/// the dynamic table.
#[derive(Debug)]
pub(super) struct Answers {
    decoder: Decoder,
    known: Vec<(Vec<u8>, ResponseState)>,
    timeout: Duration,
}

impl Answers {
    pub(super) fn new(timeout: Duration) -> Self {
        Self {
            decoder: Decoder::new(),
            known: Vec::new(),
            timeout,
        }
    }

    pub(super) fn read(&mut self, block: &[u8]) -> Result<ResponseState, ProtocolError> {
        if let Some((_, meaning)) = self.known.iter().find(|(known, _)| known == block) {
            return Ok(meaning.clone());
        }
        let (headers, unchanged) = self.decoder.decode(block)?;
        if !unchanged || self.known.len() >= KNOWN_MAX {
            self.known.clear();
        }
        let meaning = self.meaning(headers);
        if unchanged {
            self.known.push((block.to_vec(), meaning.clone()));
        }
        Ok(meaning)
    }

    fn meaning(&self, headers: Vec<Header>) -> ResponseState {
        let value = |name: &str| {
            let mut all = headers.iter();
            all.find(|(known, _)| known == name.as_bytes())
                .map(|(_, value)| value.as_slice())
        };
        match (value("grpc-status"), value(":status")) {
            (Some(b"0"), _) => ResponseState::Done,
            (Some(_), _) => ResponseState::Failed(self.failure(headers)),
            (None, Some(b"200")) => ResponseState::Begins,
            // The block has neither a gRPC status nor the HTTP status 200, so the outcome is unknown.
            (None, _) => ResponseState::Failed(Outcome::interrupted("no_grpc_status")),
        }
    }

    /// Decides whether the request was certainly not applied or has an unknown outcome, by the rules of this project's
    /// Rust client.
    fn failure(&self, headers: Vec<Header>) -> Outcome {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            let name = HeaderName::from_bytes(&name);
            if let (Ok(name), Ok(value)) = (name, HeaderValue::from_bytes(&value)) {
                map.append(name, value);
            }
        }
        match Status::from_header_map(&map) {
            Some(status) => Outcome::of_error(&ClientError::from_status(status, self.timeout)),
            None => Outcome::interrupted("no_grpc_status"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::hpack, *};
    use crate::operation::FailureCause;

    fn read(blocks: &[Vec<u8>]) -> Vec<ResponseState> {
        let mut responses = Answers::new(Duration::from_secs(1));
        blocks
            .iter()
            .map(|block| responses.read(block).unwrap())
            .collect()
    }

    fn block(headers: &[(&str, &str)]) -> Vec<u8> {
        let mut block = Vec::new();
        for (name, value) in headers {
            hpack::encode(name, value, &mut block);
        }
        block
    }

    #[test]
    fn an_answer_begins_is_done_or_has_failed() {
        let shed = [
            (":status", "200"),
            ("grpc-status", "8"),
            ("grpc-message", "busy"),
        ];
        let no_quorum = [("grpc-status", "14"), ("grpc-message", "no_quorum: 1 of 3")];
        let uncertain = [("grpc-status", "2"), ("grpc-message", "1 of 2 stored it")];
        let failed = |code, reason| Outcome::Failed(FailureCause::new(code, reason));
        let meanings = read(&[
            block(&[(":status", "200")]),
            block(&[("grpc-status", "0")]),
            block(&shed),
            block(&no_quorum),
            block(&uncertain),
            block(&[(":status", "404")]),
        ]);
        assert_eq!(
            meanings,
            [
                ResponseState::Begins,
                ResponseState::Done,
                ResponseState::Failed(failed("RESOURCE_EXHAUSTED", "shed")),
                ResponseState::Failed(failed("UNAVAILABLE", "no_quorum")),
                ResponseState::Failed(Outcome::Unknown(FailureCause::new("UNKNOWN", "unknown"))),
                ResponseState::Failed(Outcome::interrupted("no_grpc_status")),
            ]
        );
    }

    #[test]
    fn equal_blocks_mean_what_the_table_says_now() {
        let mut adds_ok = Vec::new();
        hpack::encode_into_table("grpc-status", "0", &mut adds_ok);
        let mut adds_shed = Vec::new();
        hpack::encode_into_table("grpc-status", "8", &mut adds_shed);
        let mut newest = Vec::new();
        hpack::encode_index(62, &mut newest);
        let again = newest.clone();
        let meanings = read(&[adds_ok, newest.clone(), again.clone(), adds_shed, newest]);
        assert_eq!(
            meanings[..3],
            [
                ResponseState::Done,
                ResponseState::Done,
                ResponseState::Done
            ]
        );
        assert_eq!(meanings[3], meanings[4]);
        assert_ne!(meanings[4], ResponseState::Done);
    }
}
