//! The text protocol of memcached: `set` and `get`.

use shard_cache_bench::protocol::{FailureCause, Kind, Outcome, ResponseKind};

use super::line::{
    LineProtocol, Parsed, ProtocolError, VALUE_BYTES_MAX, block, number, put_number,
};

const END: &[u8] = b"END\r\n";

#[derive(Debug)]
pub(crate) struct Memcached;

impl LineProtocol for Memcached {
    fn encode(&self, kind: Kind, key: &[u8], value: &[u8], out: &mut Vec<u8>) {
        match kind {
            Kind::Read => {
                out.extend_from_slice(b"get ");
                out.extend_from_slice(key);
            }
            Kind::Write => {
                out.extend_from_slice(b"set ");
                out.extend_from_slice(key);
                out.extend_from_slice(b" 0 0 ");
                put_number(value.len(), out);
                out.extend_from_slice(b"\r\n");
                out.extend_from_slice(value);
            }
        }
        out.extend_from_slice(b"\r\n");
    }

    fn response<'a>(
        &mut self,
        _kind: Kind,
        text: &[u8],
        mut rest: &'a [u8],
        judge: impl FnOnce(&[u8]) -> ResponseKind,
    ) -> Result<Parsed<'a>, ProtocolError> {
        let outcome = if text == b"STORED" {
            Outcome::Ok(ResponseKind::Stored)
        } else if text == b"END" {
            Outcome::Ok(ResponseKind::Miss)
        } else if let Some(head) = text.strip_prefix(b"VALUE ") {
            let length = head.rsplit(|byte| *byte == b' ').next().and_then(number);
            let length = length
                .and_then(|length| usize::try_from(length).ok())
                .filter(|length| *length <= VALUE_BYTES_MAX)
                .ok_or(ProtocolError("value length missing or too large"))?;
            let Some((value, after)) = block(rest, length) else {
                return Ok(None);
            };
            let Some(end) = after.get(..END.len()) else {
                return Ok(None);
            };
            if end != END {
                return Err(ProtocolError("no END after a value"));
            }
            rest = &after[END.len()..];
            Outcome::Ok(judge(value))
        } else {
            Outcome::Failed(FailureCause::new("MEMCACHED", "error"))
        };
        Ok(Some((rest, Some(outcome))))
    }
}

#[cfg(test)]
mod tests {
    use shard_cache_bench::{
        Plan,
        protocol::{Operation, Ticket, write_value},
    };

    use super::*;
    use crate::other_systems::line::LineSession;

    #[test]
    fn answers_are_read_in_the_order_of_the_requests() {
        let mut session = LineSession::new(Memcached, &Plan::default());
        let operation = |kind, value_bytes| Operation {
            kind,
            key: 1,
            sequence: 1,
            value_bytes,
        };
        session.start(Ticket(0), &operation(Kind::Write, 3));
        let mut written = Vec::new();
        write_value(Plan::default().keys().key(1), 1, 3, &mut written);
        let expected = [
            b"set bench-00000000000000000000000001 0 0 3\r\n".as_slice(),
            &written,
            b"\r\n",
        ];
        assert_eq!(session.out, expected.concat());
        for ticket in 1..4 {
            session.start(Ticket(ticket), &operation(Kind::Read, 0));
        }
        let response = [
            b"STORED\r\nVALUE k 0 3\r\n".as_slice(),
            &written,
            b"\r\nEND\r\nEND\r\nVALUE k 0 3\r\nxyz\r\nEND",
        ];
        let mut done = Vec::new();
        let response = response.concat();
        let taken = session.receive(&response, &mut done).unwrap();
        assert_eq!(response.len() - taken, b"VALUE k 0 3\r\nxyz\r\nEND".len());
        session
            .receive(b"VALUE k 0 3\r\nxyz\r\nEND\r\n", &mut done)
            .unwrap();
        let ended: Vec<_> = done.into_iter().map(|one| one.ended).collect();
        let expected = [
            ResponseKind::Stored,
            ResponseKind::Hit,
            ResponseKind::Miss,
            ResponseKind::Corrupt,
        ];
        assert_eq!(ended, expected.map(Outcome::Ok));
    }
}
