//! Executes steps over gRPC.

use std::time::Duration;

use futures_util::future::join_all;
use shard_cache_client::{CallOptions, Client, ClientError, Outcome, Ttl, Update, Value};

use super::step::{Command, Failure, Reply, Step};

pub(super) const LOCK_TTL: Duration = Duration::from_secs(60);

/// Executes the steps in one call if they are all reads, sets or deletes. Otherwise each is a call of its own.
pub(super) async fn execute(client: &Client, steps: &[Step]) -> Vec<Result<Reply, Failure>> {
    let options = &CallOptions::default();
    let keys = Vec::from_iter(steps.iter().map(|step| step.key.as_str()));
    let item = |step: &Step| match &step.command {
        Command::Set(value, ttl) => Some((step.key.clone(), value.as_str().into(), ttl_of(*ttl))),
        _ => None,
    };
    if steps.iter().all(|step| step.command == Command::Get) {
        let reads = client.get_many(&keys, options).await;
        replies(reads, keys.len(), |read| text(read.hit.map(|it| it.value)))
    } else if steps.iter().all(|step| step.command.is_delete()) {
        let deletes = client.delete_many(&keys, options).await;
        replies(deletes, keys.len(), |_| Reply::Done)
    } else if let Some(items) = steps.iter().map(item).collect() {
        let sets = client.set_many(items, options).await;
        replies(sets, keys.len(), |_| Reply::Done)
    } else {
        let results = join_all(steps.iter().map(|step| execute_one(client, step))).await;
        replies(Ok(results), keys.len(), |reply| reply)
    }
}

async fn execute_one(client: &Client, step: &Step) -> Result<Reply, ClientError> {
    let (key, options) = (step.key.as_str(), &CallOptions::default());
    let update = async |update| client.update(key, update, options).await;
    Ok(match &step.command {
        Command::Get => text(client.get(key, options).await?.hit.map(|it| it.value)),
        Command::Set(value, ttl) => {
            let value = Value::from(value.as_str());
            client.set(key, value, ttl_of(*ttl), options).await?;
            Reply::Done
        }
        Command::Delete | Command::GrpcDelete => {
            client.delete(key, options).await.map(|_| Reply::Done)?
        }
        Command::GetDelete => text(update(Update::delete()).await?.value),
        Command::Lock(holder) => {
            let lock = Update::set(holder.as_str().into()).if_absent();
            Reply::Number(update(lock.ttl(Ttl::After(LOCK_TTL))).await?.applied.into())
        }
        Command::Unlock(holder) => {
            let unlock = Update::delete().if_value(holder.as_str().into());
            Reply::Number(update(unlock).await?.applied.into())
        }
        Command::Increment => {
            let number = update(Update::add(1)).await?.number;
            number.map_or(Reply::Miss, Reply::Number)
        }
        Command::Redis(name, _) => Reply::Text(format!("gRPC has no {name}")),
    })
}

fn replies<T>(
    results: Result<Vec<Result<T, ClientError>>, ClientError>,
    count: usize,
    reply: impl Fn(T) -> Reply,
) -> Vec<Result<Reply, Failure>> {
    let one = |result: Result<T, ClientError>| result.map(&reply).map_err(|it| failure(&it));
    match results {
        Ok(results) => results.into_iter().map(one).collect(),
        Err(error) => vec![Err(failure(&error)); count],
    }
}

pub(super) fn failure(error: &ClientError) -> Failure {
    Failure {
        may_be_applied: error.outcome() == Outcome::Unknown,
        cause: match error {
            ClientError::Unavailable { reason, .. } => format!("gRPC UNAVAILABLE {reason}"),
            _ => format!("gRPC {}", error.code()),
        },
    }
}

fn text(value: Option<Value>) -> Reply {
    let text = value.map(|it| String::from_utf8_lossy(it.as_bytes()).into_owned());
    text.map_or(Reply::Miss, Reply::Text)
}

fn ttl_of(ttl: Option<Duration>) -> Ttl {
    ttl.map_or(Ttl::Never, Ttl::After)
}
