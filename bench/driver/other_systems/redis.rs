//! The Redis protocol, limited to SET, HSET, GET and WAIT.

use shard_cache_bench::{
    Plan,
    protocol::{FailureCause, Kind, Outcome, ResponseKind},
};

use super::line::{
    LineProtocol, Parsed, ProtocolError, VALUE_BYTES_MAX, block, number, put_number,
};

#[derive(Debug)]
pub(crate) struct Redis {
    /// Number of replicas that must acknowledge a write. 0 sends no WAIT.
    replicas: u32,
    /// Whether writes are HSET of one field instead of SET.
    hashes: bool,
    /// The outcome of a SET or HSET, kept until the answer to the following WAIT arrives.
    set: Option<Outcome>,
    /// The encoded WAIT command.
    wait: Vec<u8>,
}

impl Redis {
    pub(crate) fn new(plan: &Plan, replicas: u32, hashes: bool) -> Self {
        let mut wait = Vec::new();
        let millis = plan.timeout.as_millis().to_string();
        command(
            &[b"WAIT", replicas.to_string().as_bytes(), millis.as_bytes()],
            &mut wait,
        );
        Self {
            replicas,
            hashes,
            set: None,
            wait,
        }
    }
}

impl LineProtocol for Redis {
    fn encode(&self, kind: Kind, key: &[u8], value: &[u8], out: &mut Vec<u8>) {
        match kind {
            Kind::Read => command(&[b"GET", key], out),
            Kind::Write => {
                if self.hashes {
                    command(&[b"HSET", key, b"field", value], out);
                } else {
                    command(&[b"SET", key, value], out);
                }
                if self.replicas > 0 {
                    out.extend_from_slice(&self.wait);
                }
            }
        }
    }

    fn response<'a>(
        &mut self,
        kind: Kind,
        text: &[u8],
        mut rest: &'a [u8],
        judge: impl FnOnce(&[u8]) -> ResponseKind,
    ) -> Result<Parsed<'a>, ProtocolError> {
        let (first, text) = text.split_first().ok_or(ProtocolError("empty answer"))?;
        let outcome = match first {
            b'+' => Outcome::Ok(ResponseKind::Stored),
            b'-' => Outcome::Failed(FailureCause::new("REDIS", "error")),
            b':' => {
                let is_hset = self.hashes && self.set.is_none();
                let acknowledged = number(text).unwrap_or_default();
                if is_hset || acknowledged >= i64::from(self.replicas) {
                    Outcome::Ok(ResponseKind::Stored)
                } else {
                    Outcome::Unknown(FailureCause::new("REDIS", "too_few_replicas"))
                }
            }
            b'$' => {
                let length = number(text).ok_or(ProtocolError("value length missing"))?;
                match usize::try_from(length) {
                    Err(_negative) => Outcome::Ok(ResponseKind::Miss),
                    Ok(length) if length > VALUE_BYTES_MAX => {
                        return Err(ProtocolError("value too large"));
                    }
                    Ok(length) => {
                        let Some((value, after)) = block(rest, length) else {
                            return Ok(None);
                        };
                        rest = after;
                        Outcome::Ok(judge(value))
                    }
                }
            }
            _ => return Err(ProtocolError("unknown type of answer")),
        };
        if kind == Kind::Read || self.replicas == 0 {
            return Ok(Some((rest, Some(outcome))));
        }
        let outcome = match self.set.take() {
            None => {
                self.set = Some(outcome);
                None
            }
            Some(Outcome::Ok(_)) => Some(outcome),
            failed => failed,
        };
        Ok(Some((rest, outcome)))
    }
}

fn command(words: &[&[u8]], out: &mut Vec<u8>) {
    out.push(b'*');
    put_number(words.len(), out);
    out.extend_from_slice(b"\r\n");
    for word in words {
        out.push(b'$');
        put_number(word.len(), out);
        out.extend_from_slice(b"\r\n");
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
}

#[cfg(test)]
mod tests {
    use shard_cache_bench::protocol::{Operation, Ticket, write_value};

    use super::*;
    use crate::other_systems::line::LineSession;

    fn session(replicas: u32, hashes: bool, kinds: &[Kind]) -> LineSession<Redis> {
        let plan = Plan::default();
        let mut session = LineSession::new(Redis::new(&plan, replicas, hashes), &plan);
        for (number, kind) in kinds.iter().enumerate() {
            let operation = Operation {
                kind: *kind,
                key: 1,
                sequence: 1,
                value_bytes: if *kind == Kind::Write { 3 } else { 0 },
            };
            session.start(Ticket(number as u32), &operation);
        }
        session
    }

    fn receive(session: &mut LineSession<Redis>, input: &[u8]) -> (usize, Vec<(u32, Outcome)>) {
        let mut done = Vec::new();
        let taken = session.receive(input, &mut done).unwrap();
        let done = done.into_iter().map(|one| (one.ticket.0, one.ended));
        (taken, done.collect())
    }

    #[test]
    fn a_write_that_waits_for_replicas_has_two_answers() {
        let mut redis = session(1, false, &[Kind::Write, Kind::Write, Kind::Write]);
        assert!(redis.out.starts_with(b"*3\r\n$3\r\nSET\r\n$32\r\nbench-"));
        let (taken, done) = receive(&mut redis, b"+OK\r\n:2\r\n+OK\r\n:0\r\n-ERR no\r\n:1\r");
        assert_eq!(taken, 27);
        assert_eq!(done[0], (0, Outcome::Ok(ResponseKind::Stored)));
        assert!(matches!(done[1], (1, Outcome::Unknown(_))), "{done:?}");
        let (_, done) = receive(&mut redis, b":1\r\n");
        assert!(matches!(done[0], (2, Outcome::Failed(_))), "{done:?}");
    }

    #[test]
    fn the_answer_to_hset_is_not_a_number_of_replicas() {
        let mut redis = session(1, true, &[Kind::Write, Kind::Write]);
        assert!(redis.out.starts_with(b"*4\r\n$4\r\nHSET\r\n"));
        let (_, done) = receive(&mut redis, b":0\r\n:1\r\n:1\r\n:0\r\n");
        assert_eq!(done[0], (0, Outcome::Ok(ResponseKind::Stored)));
        assert!(matches!(done[1], (1, Outcome::Unknown(_))), "{done:?}");
    }

    #[test]
    fn values_are_verified_and_may_arrive_in_parts() {
        let mut redis = session(0, false, &[Kind::Write, Kind::Read, Kind::Read, Kind::Read]);
        let mut written = Vec::new();
        write_value(Plan::default().keys().key(1), 1, 3, &mut written);
        let whole = [b"$3\r\n".as_slice(), &written, b"\r\n"].concat();
        assert_eq!(receive(&mut redis, b"+OK\r\n$3\r\n").0, 5);
        let (taken, done) = receive(&mut redis, &whole);
        assert_eq!((taken, &done[0]), (9, &(1, Outcome::Ok(ResponseKind::Hit))));
        redis.abandon(Ticket(2));
        assert_eq!(receive(&mut redis, b"$-1\r\n").1, []);
        let (_, done) = receive(&mut redis, b"$3\r\nxyz\r\n");
        assert_eq!(done, [(3, Outcome::Ok(ResponseKind::Corrupt))]);
    }
}
