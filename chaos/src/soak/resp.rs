//! Executes steps over the Redis protocol.

use std::time::Duration;

use redis::{AsyncConnectionConfig, Pipeline, RedisResult, Value, aio::MultiplexedConnection};

use super::{
    grpc::LOCK_TTL,
    step::{Command, Failure, Reply, Step},
};

/// Deletes a lock if it has a given holder.
const UNLOCK: &str =
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0";

/// Connects to a node. With `tracking`, the node watches the keys that the connection reads.
pub(super) async fn connect(
    address: &str,
    timeout: Duration,
    tracking: bool,
) -> RedisResult<MultiplexedConnection> {
    let client = redis::Client::open(format!("redis://{address}/?protocol=resp3"))?;
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(Some(timeout))
        .set_response_timeout(Some(timeout));
    let connecting = client.get_multiplexed_async_connection_with_config(&config);
    let mut connection = connecting.await?;
    if tracking {
        let mut command = redis::cmd("CLIENT");
        let command = command.arg(&["TRACKING", "ON"]);
        command.exec_async(&mut connection).await?;
    }
    Ok(connection)
}

/// Executes the steps in one pipeline. Returns an error if the connection has failed.
pub(super) async fn execute(
    connection: &mut MultiplexedConnection,
    steps: &[Step],
) -> RedisResult<Vec<Result<Reply, Failure>>> {
    let mut pipeline = Pipeline::with_capacity(steps.len());
    for Step { key, command, .. } in steps {
        match command {
            Command::Get => pipeline.get(key),
            Command::Set(value, None) => pipeline.set(key, value),
            Command::Set(value, Some(ttl)) => pipeline.set(key, value).arg("EX").arg(ttl.as_secs()),
            Command::Delete | Command::GrpcDelete => pipeline.del(key),
            Command::GetDelete => pipeline.get_del(key),
            Command::Lock(holder) => {
                let set = pipeline.set(key, holder);
                set.arg("NX").arg("EX").arg(LOCK_TTL.as_secs())
            }
            // The comment makes the scripts differ, so that they fill the node's script cache.
            Command::Unlock(holder) => {
                let eval = pipeline.cmd("EVAL").arg(format!("{UNLOCK} -- {key}"));
                eval.arg(1).arg(key).arg(holder)
            }
            Command::Increment => pipeline.cmd("INCR").arg(key),
            Command::Redis(name, arguments) => pipeline.cmd(name).arg(key).arg(arguments),
        };
    }
    let values = connection.send_packed_commands(&pipeline, 0, steps.len());
    let results = steps.iter().zip(values.await?).map(result);
    Ok(results.collect())
}

fn result((step, value): (&Step, Value)) -> Result<Reply, Failure> {
    Ok(match (&step.command, value) {
        (_, Value::ServerError(error)) if error.code() == "WRONGTYPE" => Reply::WrongType,
        (_, Value::ServerError(error)) => {
            let details = error.details().unwrap_or_default();
            if details.starts_with("shard-cache: malformed collection") {
                return Ok(Reply::Malformed);
            }
            let details = details.split_once(" (").map_or(details, |it| it.0);
            return Err(Failure {
                may_be_applied: !details.ends_with("not applied"),
                cause: format!("{} {details}", error.code()),
            });
        }
        (Command::Delete, Value::Int(_)) => Reply::Done,
        (Command::Lock(_), Value::Okay) => Reply::Number(1),
        (Command::Lock(_), Value::Nil) => Reply::Number(0),
        (_, value) => reply(value),
    })
}

fn reply(value: Value) -> Reply {
    match value {
        Value::Okay => Reply::Done,
        Value::Nil => Reply::Miss,
        Value::Int(number) => Reply::Number(number),
        Value::BulkString(bytes) => Reply::Text(String::from_utf8_lossy(&bytes).into_owned()),
        Value::Array(items) | Value::Set(items) => {
            Reply::List(items.into_iter().map(reply).collect())
        }
        other => Reply::Text(format!("{other:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::soak::step::Tally;

    #[test]
    fn a_value_of_another_type_is_a_wrong_reply() {
        let command = Command::Redis("SADD", vec!["a".to_owned()]);
        let step = Step::new("key".to_owned(), command, Reply::Number(1));
        let error = redis::parse_redis_value(b"-WRONGTYPE wrong kind of value\r\n").unwrap();
        let mut tally = Tally::default();
        tally.note(&step, "n1", result((&step, error)));
        assert_eq!((tally.wrong, tally.unknown_keys.len()), (1, 0));
    }

    #[test]
    fn an_unknown_outcome_excuses_only_the_wrong_type_of_a_get_of_a_collection() {
        let list = Command::Redis("HKEYS", Vec::new());
        let wrong_type = "-WRONGTYPE wrong kind of value\r\n";
        let malformed = "-ERR shard-cache: malformed collection: delete or replace the key\r\n";
        for (key, command, error, wrong) in [
            ("collection:0:0:0", Command::Get, wrong_type, 0),
            ("session:0:0:0", Command::Get, wrong_type, 1),
            ("collection:0:0:0", list.clone(), wrong_type, 1),
            ("collection:0:0:0", list, malformed, 1),
        ] {
            let step = Step::new(key.to_owned(), command, Reply::Miss);
            let error = redis::parse_redis_value(error.as_bytes()).unwrap();
            let mut tally = Tally::default();
            tally.unknown_keys.insert(key.to_owned());
            tally.note(&step, "n1", result((&step, error)));
            assert_eq!(
                (tally.wrong, tally.surviving_collections),
                (wrong, 1 - wrong),
                "{step:?}"
            );
        }
    }
}
