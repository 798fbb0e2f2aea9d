//! Clients that change keys with Redis commands. The module `updates` generates atomic updates, and sends most or all
//! of them over gRPC. It passes the percentage `load.redis` to this module instead. Both protocols use the same keys,
//! and the checker judges all updates of a key together.
//!
//! A request is a single command, a pipeline of two, or a transaction. A transaction sends WATCH for one or two keys, reads
//! and changes them, and ends with EXEC. It is recorded as one update of each key:
//!
//! - If EXEC succeeds, the checker requires that the key still had the value that the client had read, and had not
//!   changed since WATCH.
//! - If EXEC returns null, the updates are recorded as failed. The checker requires that they have no effect.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use shard_cache_node::resp::Port;

use crate::{
    client_bugs,
    client_request::{Content, VALUE_BYTES_MIN, key_name},
    cluster::Cluster,
    history::{
        Change, Condition, Consistency, Degrade, Event, Operation, Outcome, RecordedResponse,
        Request, Response, ValueId,
    },
    port,
    redis_client::RedisClient,
    redis_reply::{MAY_BE_APPLIED, Reply},
    world::Nanos,
};

/// A command, a pipeline or a transaction.
pub(crate) struct RedisRequest {
    pub(crate) node: u16,
    /// Number of the client, for the history.
    pub(crate) client: u32,
    /// One change, or those of two different keys.
    pub(crate) changes: Vec<KeyChange>,
    pub(crate) is_transaction: bool,
    /// How long the client waits for all replies.
    pub(crate) patience: Duration,
    /// Network latency from the client to the node.
    pub(crate) there: Duration,
    /// Network latency from the node to the client.
    pub(crate) back: Duration,
}

/// A change of one key. Depending on the key, it appends `value` to a list of ids (8-byte numbers that identify
/// writes), or adds `value` to a number.
#[derive(Clone, Copy)]
pub(crate) struct KeyChange {
    /// Id of the operation in the history.
    pub(crate) id: u64,
    pub(crate) key: u32,
    pub(crate) value: ValueId,
}

/// What the client knows of a request after its last reply.
struct Execution {
    /// When the client received the reply to WATCH. `None` if it did not get that far, or sent a single command.
    watched_ns: Option<Nanos>,
    /// When the client sent the command, or EXEC.
    sent_ns: Nanos,
    /// The outcome of each change.
    outcomes: Vec<Outcome>,
}

/// Sends a request to its node and records the outcome.
pub(crate) async fn send(cluster: Cluster, request: RedisRequest) {
    let (world, request) = (cluster.world(), Arc::new(request));
    let begun_ns = world.now();
    let same_for_all = |outcome| Execution {
        watched_ns: None,
        sent_ns: begun_ns,
        outcomes: vec![outcome; request.changes.len()],
    };
    world.sleep(request.there).await;
    let execution = match cluster.redis(request.node) {
        None => same_for_all(Outcome::Failed(port::reason("connection refused"))),
        Some(port) => {
            let execution = execute(cluster.clone(), port, Arc::clone(&request));
            let executed = cluster.request(request.node, request.patience, execution);
            let executed = executed.await;
            executed.unwrap_or_else(|why| same_for_all(Outcome::Unknown(port::reason(why))))
        }
    };
    world.sleep(request.back).await;
    for (change, outcome) in request.changes.iter().zip(execution.outcomes) {
        cluster.recorder().operation(Operation {
            id: change.id,
            client: request.client,
            node: request.node.into(),
            key: key_name(change.key),
            request: Request::Update {
                condition: execution.watched_ns.map(Condition::UnchangedSinceNs),
                change: change.recorded(),
            },
            consistency: Consistency::Quorum,
            degrade: Degrade::Refuse,
            invoked_ns: execution.sent_ns,
            completed_ns: world.now(),
            outcome,
            purpose: None,
            attempt: None,
        });
    }
}

/// Executes a request on its node. If the process of the node ends, so does the connection.
async fn execute(cluster: Cluster, port: Arc<Port>, request: Arc<RedisRequest>) -> Execution {
    let mut client = RedisClient::new(&cluster, request.node, &port);
    if request.is_transaction {
        return transact(&cluster, &mut client, &request).await;
    }
    let sent_ns = cluster.world().now();
    let mut outcomes = Vec::new();
    let replies = match &request.changes[..] {
        [only] => vec![ask(&mut client, &only.command()).await],
        changes => {
            let commands = Vec::from_iter(changes.iter().map(|it| it.command()));
            cluster.count_path("pipeline", 1);
            reply_to_each(
                Reply::decode(&mut client.execute_pipeline(&commands).await),
                changes.len(),
            )
        }
    };
    for (change, reply) in request.changes.iter().zip(replies) {
        let outcome = change.outcome(reply, None);
        if matches!(outcome, Outcome::Unknown(_)) {
            cluster.recorder().mark(Event::ReportedUnknown {
                operation: change.id,
            });
        }
        outcomes.push(outcome);
    }
    Execution {
        watched_ns: None,
        sent_ns,
        outcomes,
    }
}

async fn transact(
    cluster: &Cluster,
    client: &mut RedisClient,
    request: &RedisRequest,
) -> Execution {
    let (world, changes) = (cluster.world(), &request.changes);
    let round_trip = request.there + request.back;
    let not_sent = |why| Execution {
        watched_ns: None,
        sent_ns: world.now(),
        outcomes: vec![Outcome::Failed(port::reason(why)); changes.len()],
    };
    let names = changes.iter().map(|change| change.name());
    let watch: Vec<Bytes> = [Bytes::from("WATCH")].into_iter().chain(names).collect();
    if ask(client, &watch).await != Some(Reply::Status) {
        return not_sent("WATCH failed");
    }
    let watched_ns = world.now();
    let mut values = Vec::new();
    for change in changes {
        world.sleep(round_trip).await;
        let reply = ask(client, &[Bytes::from("GET"), change.name()]).await;
        let Some(ids) = change.ids(reply) else {
            return not_sent("GET failed");
        };
        values.push(ids);
    }
    world.sleep(round_trip).await;
    let sent_ns = world.now();
    let commands: Vec<_> = changes.iter().map(|change| change.command()).collect();
    let mut reply = client_bugs::transact(cluster.options().plant, client, &commands).await;
    let reply = Reply::decode(&mut reply);
    let name = match reply {
        Some(Reply::Null) => "transaction aborted",
        Some(Reply::Array(_)) => "transaction executed",
        _ => "transaction failed",
    };
    cluster.count_path(name, 1);
    let replies = reply_to_each(reply, changes.len());
    let outcomes = changes.iter().zip(replies).zip(values);
    Execution {
        watched_ns: Some(watched_ns),
        sent_ns,
        outcomes: outcomes
            .map(|((change, reply), ids)| change.outcome(reply, Some(ids)))
            .collect(),
    }
}

/// Splits an array of `count` replies. Any other reply applies to all commands.
fn reply_to_each(reply: Option<Reply>, count: usize) -> Vec<Option<Reply>> {
    match reply {
        Some(Reply::Array(replies)) if replies.len() == count => {
            replies.into_iter().map(Some).collect()
        }
        reply => vec![reply; count],
    }
}

/// Sends a command and returns its reply. Returns `None` if the reply is malformed.
async fn ask(client: &mut RedisClient, command: &[Bytes]) -> Option<Reply> {
    Reply::decode(&mut client.execute(command).await)
}

impl KeyChange {
    fn name(self) -> Bytes {
        key_name(self.key).into()
    }

    fn command(self) -> Vec<Bytes> {
        let content = Content::of(self.key);
        let command = match content {
            Content::Number => "INCRBY",
            Content::Padded | Content::Ids => "APPEND",
        };
        let argument = content.bytes(self.value, VALUE_BYTES_MIN);
        vec![command.into(), self.name(), argument]
    }

    fn recorded(self) -> Change {
        match Content::of(self.key) {
            Content::Number => Change::Add(self.value),
            Content::Padded | Content::Ids => Change::Append(self.value),
        }
    }

    /// The ids in the value that GET returned. `None` if GET failed.
    fn ids(self, reply: Option<Reply>) -> Option<Vec<ValueId>> {
        match reply? {
            Reply::Bytes(value) => Content::of(self.key).ids(&value),
            Reply::Null => Some(Vec::new()),
            Reply::Status | Reply::Error(_) | Reply::Integer(_) | Reply::Array(_) => None,
        }
    }

    /// Converts the reply to this change into the outcome for the history, which includes the value before the change.
    ///
    /// In a transaction, `read` contains the ids that GET returned. If it is `None` or empty, the previous value is
    /// derived from `reply` instead. An empty result of GET does not prove that the key had no value, because a read
    /// can return a miss if some owners have evicted the value, although other owners still hold it.
    fn outcome(self, reply: Option<Reply>, read: Option<Vec<ValueId>>) -> Outcome {
        match reply {
            Some(Reply::Integer(result)) => {
                let (length, ids) = match read {
                    Some(ids) if !ids.is_empty() => (ids.len(), ids),
                    _ => self.before(result),
                };
                Outcome::Ok(RecordedResponse {
                    answer: Response::Updated {
                        is_applied: true,
                        length: u32::try_from(length).unwrap_or(u32::MAX),
                        version: None,
                    },
                    ids,
                    degraded: false,
                    took_part: None,
                    owners: None,
                })
            }
            Some(Reply::Null) => Outcome::Failed(port::reason("a watched key has changed")),
            Some(Reply::Error(text)) if !text.contains(MAY_BE_APPLIED) => {
                Outcome::Failed(port::reason(&text))
            }
            other => Outcome::Unknown(port::reason(&format!("{other:?}"))),
        }
    }

    /// Derives the previous value from `result`, the integer that INCRBY or APPEND returned. Returns the number of ids
    /// in that value, and the ids. A number counts as one id. APPEND returns only a length, so its list of ids is
    /// empty.
    fn before(self, result: i64) -> (usize, Vec<ValueId>) {
        match Content::of(self.key) {
            Content::Number => {
                // A key without a value counts as 0. No client stores 0.
                let number = result.cast_unsigned().wrapping_sub(self.value.0);
                let ids: Vec<_> = (number != 0)
                    .then_some(ValueId(number))
                    .into_iter()
                    .collect();
                (ids.len(), ids)
            }
            Content::Padded | Content::Ids => {
                let length = usize::try_from(result).unwrap_or_default() / VALUE_BYTES_MIN;
                (length.saturating_sub(1), Vec::new())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client_request::UPDATED;

    const IDS: KeyChange = KeyChange {
        id: 1,
        key: UPDATED,
        value: ValueId(7),
    };
    const NUMBER: KeyChange = KeyChange {
        key: UPDATED + 1,
        ..IDS
    };

    fn decode(encoded: &'static str) -> Option<Reply> {
        Reply::decode(&mut Bytes::from(encoded))
    }

    #[test]
    fn replies_are_decoded() {
        let items = vec![
            Reply::Integer(8),
            Reply::Bytes("a\r\nb".into()),
            Reply::Null,
            Reply::Error("ERR no".to_owned()),
        ];
        let encoded = "*4\r\n:8\r\n$4\r\na\r\nb\r\n$-1\r\n-ERR no\r\n";
        assert_eq!(decode(encoded), Some(Reply::Array(items)));
        assert_eq!(decode("*-1\r\n"), Some(Reply::Null));
        for malformed in ["", "+OK", "$9\r\nab\r\n", "*2\r\n:1\r\n", "!\r\n"] {
            assert_eq!(decode(malformed), None, "{malformed:?}");
        }
    }

    #[test]
    fn a_result_shows_the_value_before_the_command() {
        for (change, result, length, ids) in [
            (IDS, 8, 0, vec![]),
            (IDS, 24, 2, vec![]),
            (NUMBER, 7, 0, vec![]),
            (NUMBER, 12, 1, vec![ValueId(5)]),
        ] {
            assert_eq!(change.before(result), (length, ids));
        }
    }

    #[test]
    fn only_an_error_that_says_so_leaves_the_outcome_unknown() {
        let outcome = |encoded| IDS.outcome(decode(encoded), Some(Vec::new()));
        assert!(matches!(outcome(":8\r\n"), Outcome::Ok(_)));
        assert!(matches!(outcome("*-1\r\n"), Outcome::Failed(_)));
        let late = "-MASTERDOWN shard-cache: late, not applied\r\n";
        assert!(matches!(outcome(late), Outcome::Failed(_)));
        let unknown = "-ERR shard-cache: outcome not known, may be applied\r\n";
        assert!(matches!(outcome(unknown), Outcome::Unknown(_)));
        assert!(matches!(outcome(":8"), Outcome::Unknown(_)));
    }
}
