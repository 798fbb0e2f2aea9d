//! Publishes the keyspace events that no Redis command notes: those of plain requests over any protocol, and of values that
//! expire or are evicted.

use std::{sync::Arc, time::Duration};

use futures_util::{
    FutureExt as _,
    future::{Either, join_all},
};

use super::{RequestGuard, rewrites::version_condition};
use crate::{
    clock::{Clock, Monotonic},
    coordinator::{Command, CommandResult, Coordinator, Outcome, Request, RequestError, Ttl},
    envelope::FillChange,
    event::Event,
    key::Key,
    notifications::{EndedValue, Notifications, OpenWrite},
    store::End,
    update::Change,
    version::Version,
};

const CONCURRENT_READS: usize = 128;
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an expiry waits for a quorum. Its subscribers are then closed.
const QUORUM_WAIT: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The events of a write, unless it is not applied.
struct Write<'a> {
    _open: OpenWrite<'a>,
    key: Key,
    events: [Option<Event>; 2],
    /// Whether the write creates a value if the key has none. Otherwise it then has no effect.
    creates: bool,
}

impl<'a> Write<'a> {
    #[cold]
    fn of(
        Request { key, command, .. }: &Request,
        notifications: &'a Notifications,
    ) -> Option<Box<Self>> {
        let expire = |ttl: &Ttl| matches!(ttl, Ttl::After(_)).then_some("expire");
        let (events, creates) = match command {
            Command::Get | Command::Evaluate(_) | Command::Exists => return None,
            Command::Set { ttl, .. } => ([Some("set"), expire(ttl)], true),
            Command::Delete => ([Some("del"), None], false),
            Command::Update { what, ttl } => match what.1 {
                Change::Set(_) => ([Some("set"), expire(ttl)], true),
                Change::Add(_) => ([Some("incrby"), expire(ttl)], true),
                Change::Append(_) => ([Some("append"), expire(ttl)], true),
                Change::Delete | Change::Remove | Change::Fill(FillChange::Invalidate(_)) => {
                    ([Some("del"), None], false)
                }
                Change::Touch => (
                    [expire(ttl), (*ttl == Ttl::Never).then_some("persist")],
                    false,
                ),
                Change::Keep | Change::Fill(_) | Change::Function(_) | Change::Encoded(_) => {
                    return None;
                }
            },
        };
        Some(Box::new(Self {
            _open: notifications.begin_write(),
            key: key.clone(),
            events,
            creates,
        }))
    }

    #[cold]
    fn publish(&self, notifications: &Notifications, done: &CommandResult) {
        if done.updated.as_ref().is_none_or(|it| it.unmet.is_none()) && (done.found || self.creates)
        {
            let new = (!done.found).then_some("new");
            notifications.publish_events(
                &self.key,
                done.version,
                new.into_iter().chain(self.events.into_iter().flatten()),
            );
        }
    }
}

impl RequestGuard {
    /// Whether writes cause keyspace notifications. They then take no fast path.
    #[inline]
    pub(crate) fn has_events(&self) -> bool {
        self.notifications.event_flags().includes_writes()
    }

    /// Passes a request to the coordinator, and publishes its events.
    #[inline]
    pub(crate) fn coordinate(&self, request: Request) -> impl Future<Output = Outcome> + Send {
        let write = if self.has_events() {
            Write::of(&request, &self.notifications)
        } else {
            None
        };
        let execution = match version_condition(&request) {
            None => Either::Left(self.coordinator.execute(request)),
            Some(version) => Either::Right(Box::pin(self.update_past_rewrites(request, version))),
        };
        execution.inspect(move |outcome| {
            if let (Some(write), Ok(done)) = (write, &outcome.result) {
                write.publish(&self.notifications, done);
            }
        })
    }
}

/// Publishes the events of expired and evicted values, as long as the node runs. With `may_degrade`, an expiry needs no quorum.
pub(crate) async fn publish_ended_values(
    notifications: Arc<Notifications>,
    coordinator: Arc<Coordinator>,
    clock: Arc<dyn Clock>,
    may_degrade: bool,
) {
    loop {
        let values = notifications.ended_values(CONCURRENT_READS).await;
        let until = (!may_degrade).then(|| clock.monotonic() + QUORUM_WAIT);
        let reads = (values.iter()).map(|it| newest_version(it, &coordinator, &*clock, until));
        let versions = join_all(reads).await;
        for (value, newest) in values.into_iter().zip(versions) {
            match newest {
                Ok(newest) => notifications.publish_end(value, newest),
                Err(_) if may_degrade => notifications.publish_end(value, None),
                Err(_) => notifications.lose_end(value),
            }
        }
    }
}

/// Reads the version of an expired key, because this node may have missed a write. Repeats a failed read until `until`.
async fn newest_version(
    value: &EndedValue,
    coordinator: &Coordinator,
    clock: &dyn Clock,
    until: Option<Monotonic>,
) -> Result<Option<Version>, RequestError> {
    if value.end == End::Evicted {
        return Ok(None);
    }
    loop {
        let deadline = clock.monotonic() + READ_TIMEOUT;
        match coordinator.read_version(&value.key, deadline).await {
            Err(_) if Some(clock.monotonic()) < until => clock.sleep(RETRY_PAUSE).await,
            read => return read.map(|it| it.version),
        }
    }
}
