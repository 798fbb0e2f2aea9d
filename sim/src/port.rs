//! The client port of a simulated node. Encodes and decodes requests and responses as on the wire, and interprets the
//! responses as a client does.

use bytes::Bytes;
use prost::Message;
use shard_cache_node::grpc::cache::{CacheApi, KeyMessage};
use shard_cache_proto::cache as pb;
use tonic::{Code, Status, metadata::MetadataMap};

use crate::{
    client_request::{self, ClientRequest, Content},
    history::{
        Change, Condition, Consistency, Degrade, NoResponse, Outcome, RecordedResponse,
        Request as Wanted, Response, TimeToLive, ValueId, Version,
    },
};

const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// Sends a request to a node and returns the outcome that the client sees.
pub(crate) async fn execute(api: &CacheApi, ask: ClientRequest) -> Outcome {
    let answered = match ask.request {
        Wanted::Set { value, life } => set(api, &ask, value, life).await,
        Wanted::Delete => delete(api, &ask).await,
        Wanted::Get => get(api, &ask).await,
        Wanted::Update { condition, change } => update(api, &ask, condition, change).await,
    };
    answered.map_or_else(|status| refused(&ask, &status), Outcome::Ok)
}

async fn set(
    api: &CacheApi,
    ask: &ClientRequest,
    value: ValueId,
    life: TimeToLive,
) -> Result<RecordedResponse, Status> {
    let bytes = Content::of(ask.key).bytes(value, ask.value_bytes);
    let request = pb::SetRequest {
        key: client_request::key_name(ask.key),
        data: Some(pb::set_request::Data::ValueBytes(bytes)),
        ttl: match life {
            _ if ask.by_default => None,
            TimeToLive::Unrecorded => None,
            TimeToLive::Never => Some(pb::Ttl::default()),
            TimeToLive::AfterNs(nanos) => Some(ttl(nanos)),
        },
        consistency: consistency(ask).into(),
        degrade: ask.degrade == Degrade::Accept,
        ..Default::default()
    };
    let response: pb::SetResponse = call(api, ask, &request).await?;
    written(response.version, None, response.degraded, response.stored)
}

async fn delete(api: &CacheApi, ask: &ClientRequest) -> Result<RecordedResponse, Status> {
    let request = pb::DeleteRequest {
        key: client_request::key_name(ask.key),
        consistency: consistency(ask).into(),
        degrade: ask.degrade == Degrade::Accept,
        ..Default::default()
    };
    let response: pb::DeleteResponse = call(api, ask, &request).await?;
    written(
        response.version,
        response.found,
        response.degraded,
        response.stored,
    )
}

fn written(
    version: Option<pb::Version>,
    replaced: Option<bool>,
    degraded: bool,
    stored: u32,
) -> Result<RecordedResponse, Status> {
    let version = required(version)?;
    Ok(RecordedResponse {
        answer: Response::Written { version, replaced },
        ids: Vec::new(),
        degraded,
        took_part: Some(owners(stored)?),
        owners: None,
    })
}

async fn get(api: &CacheApi, ask: &ClientRequest) -> Result<RecordedResponse, Status> {
    let request = pb::GetRequest {
        key: client_request::key_name(ask.key),
        consistency: consistency(ask).into(),
        degrade: ask.degrade == Degrade::Accept,
        ..Default::default()
    };
    let response: pb::GetResponse = match ask.is_batched() {
        true => call_in_batch(api, ask, request).await?,
        false => call(api, ask, &request).await?,
    };
    let found = response.data.map(|data| match data {
        pb::get_response::Data::Value(text) => text.into(),
        pb::get_response::Data::ValueBytes(bytes) => bytes,
    });
    let ids = found.as_ref().map_or(Ok(Vec::new()), |it| ids(ask, it))?;
    let answer = match found {
        Some(bytes) => Response::Hit {
            value: ids
                .first()
                .copied()
                .unwrap_or(client_request::id_of(&bytes)),
            version: required(response.version)?,
            expires_in_ns: response.ttl.map(nanos_of).transpose()?,
        },
        None => Response::Miss {
            version: response.version.map(version_of),
        },
    };
    Ok(RecordedResponse {
        answer,
        ids,
        degraded: response.degraded,
        took_part: None,
        owners: None,
    })
}

async fn update(
    api: &CacheApi,
    ask: &ClientRequest,
    condition: Option<Condition>,
    change: Change,
) -> Result<RecordedResponse, Status> {
    use pb::update_request::{Change as Asked, Condition as If};
    let bytes = |value| Content::of(ask.key).bytes(value, ask.value_bytes);
    let condition = match condition {
        None => None,
        Some(Condition::Absent) => Some(If::IfAbsent(true)),
        Some(Condition::Version(version)) => Some(If::IfVersion(pb::Version {
            millis: version.millis,
            counter: version.counter,
            writer: version.writer,
        })),
        Some(Condition::UnchangedSinceNs(_)) => {
            return Err(Status::invalid_argument(
                "only Redis clients can watch keys",
            ));
        }
    };
    let request = pb::UpdateRequest {
        initial_ttl: None,
        key: client_request::key_name(ask.key),
        condition,
        change: Some(match change {
            Change::Set(value) => Asked::SetBytes(bytes(value)),
            Change::Delete => Asked::Delete(true),
            Change::Add(number) => Asked::Add(number.0.cast_signed()),
            Change::Append(value) => Asked::AppendBytes(bytes(value)),
        }),
        ttl: Some(pb::Ttl::default()),
        consistency: consistency(ask).into(),
        explain: false,
    };
    let response: pb::UpdateResponse = call(api, ask, &request).await?;
    let is_applied = response.applied == Some(true);
    let (ids, length) = before(ask, change, &response)?;
    Ok(RecordedResponse {
        answer: Response::Updated {
            is_applied,
            length,
            version: if is_applied {
                Some(required(response.version)?)
            } else {
                response.version.map(version_of)
            },
        },
        ids,
        degraded: false,
        took_part: if is_applied {
            Some(owners(response.stored)?)
        } else {
            None
        },
        owners: None,
    })
}

/// Returns the ids in the value before an update, and their count.
///
/// A value is either a list with one id for each write that contributed to it, or a counter, which counts as one id.
/// The response to an append may contain only the new length. The returned list is then empty, but the count is
/// correct.
fn before(
    ask: &ClientRequest,
    change: Change,
    response: &pb::UpdateResponse,
) -> Result<(Vec<ValueId>, u32), Status> {
    let data = match &response.data {
        Some(pb::update_response::Data::Value(text)) => Some(text.as_bytes()),
        Some(pb::update_response::Data::ValueBytes(bytes)) => Some(&**bytes),
        None => None,
    };
    let ids = match (response.found, data, change, response.number) {
        (Some(false), None, ..) => Vec::new(),
        (Some(true), Some(bytes), ..) => ids(ask, bytes)?,
        (Some(true), None, Change::Add(added), Some(sum)) => {
            vec![ValueId(sum.cast_unsigned().wrapping_sub(added.0))]
        }
        (Some(true), None, Change::Append(_), Some(bytes)) => {
            let length = u32::try_from(bytes / 8 - 1).map_err(malformed)?;
            return Ok((Vec::new(), length));
        }
        _ => {
            return Err(malformed(
                "the response to an update lacks the previous value",
            ));
        }
    };
    let length = u32::try_from(ids.len()).map_err(malformed)?;
    Ok((ids, length))
}

fn ids(ask: &ClientRequest, bytes: &[u8]) -> Result<Vec<ValueId>, Status> {
    let ids = Content::of(ask.key).ids(bytes);
    ids.ok_or_else(|| malformed("no client can have written this value"))
}

/// Sends a request to a node and returns the response, both encoded and decoded as on the wire.
async fn call<M, R>(api: &CacheApi, ask: &ClientRequest, request: &M) -> Result<R, Status>
where
    M: KeyMessage + Message + Default,
    R: From<M::Response> + Message + Default,
{
    let request = M::decode(Bytes::from(request.encode_to_vec())).map_err(malformed)?;
    let response = R::from(api.execute(&metadata(ask)?, request).await?);
    R::decode(Bytes::from(response.encode_to_vec())).map_err(malformed)
}

/// Reads a key with `GetMany`, between two keys that no client writes.
async fn call_in_batch(
    api: &CacheApi,
    ask: &ClientRequest,
    request: pb::GetRequest,
) -> Result<pb::GetResponse, Status> {
    use pb::get_result::Result::{Failure, Response};

    let request = pb::GetManyRequest {
        fill: None,
        keys: vec![
            format!("before-{}", ask.key),
            request.key,
            format!("after-{}", ask.key),
        ],
        consistency: request.consistency,
        degrade: request.degrade,
    };
    let request = prost::Message::decode(&*request.encode_to_vec()).map_err(malformed)?;
    let response = api.get_many(&metadata(ask)?, request).await?;
    let results = pb::GetManyResponse::decode(response.message())
        .map_err(malformed)?
        .results;
    match results.into_iter().nth(1).and_then(|it| it.result) {
        Some(Response(response)) => Ok(response),
        Some(Failure(failure)) => Err(Status::new(failure.code.into(), failure.message)),
        None => Err(malformed("the response has too few results")),
    }
}

fn metadata(ask: &ClientRequest) -> Result<MetadataMap, Status> {
    let mut metadata = MetadataMap::new();
    if let Some(budget) = ask.budget {
        let timeout = format!("{}u", budget.as_micros());
        metadata.insert("grpc-timeout", timeout.parse().map_err(malformed)?);
    }
    Ok(metadata)
}

/// The outcome that a client can infer from an error status: failed, or unknown.
fn refused(ask: &ClientRequest, status: &Status) -> Outcome {
    let why = format!("{:?}: {}", status.code(), status.message());
    match status.code() {
        Code::InvalidArgument | Code::ResourceExhausted | Code::Unavailable => {
            Outcome::Failed(reason(&why))
        }
        _ => unanswered(ask, &why),
    }
}

/// The outcome of a request without a response.
pub(crate) fn unanswered(ask: &ClientRequest, why: &str) -> Outcome {
    if ask.request.is_write() {
        Outcome::Unknown(reason(why))
    } else {
        Outcome::Failed(reason(why))
    }
}

pub(crate) fn reason(reason: &str) -> NoResponse {
    NoResponse {
        reason: reason.to_owned(),
    }
}

const fn consistency(ask: &ClientRequest) -> pb::Consistency {
    match ask.consistency {
        Consistency::One => pb::Consistency::One,
        Consistency::Quorum => pb::Consistency::Quorum,
        Consistency::All => pb::Consistency::All,
    }
}

fn ttl(nanos: u64) -> pb::Ttl {
    pb::Ttl {
        seconds: i64::try_from(nanos / NANOS_PER_SECOND).unwrap_or(i64::MAX),
        nanos: i32::try_from(nanos % NANOS_PER_SECOND).unwrap_or(i32::MAX),
    }
}

fn nanos_of(ttl: pb::Ttl) -> Result<u64, Status> {
    let seconds = u64::try_from(ttl.seconds).map_err(malformed)?;
    let nanos = u64::try_from(ttl.nanos).map_err(malformed)?;
    Ok(seconds
        .saturating_mul(NANOS_PER_SECOND)
        .saturating_add(nanos))
}

fn required(version: Option<pb::Version>) -> Result<Version, Status> {
    let version = version.map(version_of);
    version.ok_or_else(|| malformed("the response has no version"))
}

const fn version_of(version: pb::Version) -> Version {
    Version::new(version.millis, version.counter, version.writer)
}

fn owners(stored: u32) -> Result<u8, Status> {
    u8::try_from(stored).map_err(malformed)
}

fn malformed(error: impl std::fmt::Display) -> Status {
    Status::data_loss(error.to_string())
}
