//! Frees the expired fields of hashes that clients no longer write.
//!
//! A version identifies exactly one value, so an owner cannot remove fields on its own. It runs an atomic update instead.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use prost::Message as _;
use shard_cache_proto::peer;

use crate::{
    collections::{Collection as _, Hash},
    context::NodeContext,
    coordinator::Coordinator,
    key::Key,
    notifications::Notifications,
    update::{Effect, Function, Input, NewValue},
    workers::yield_to_ready_tasks,
};

const INTERVAL: Duration = Duration::from_secs(1);
/// The first owner removes a field this long after its expiry. Each further owner waits `RANK_DELAY_MILLIS` longer, so it
/// acts only if the earlier ones are offline or have evicted the hash.
const DELAY_MILLIS: u64 = 1000;
const RANK_DELAY_MILLIS: u64 = 5000;
/// An update removes this many fields more than a client's write does. This takes about a millisecond.
const UPDATE_FIELDS: usize = 128;
/// The pause before each update, which leaves the CPU to requests.
const UPDATE_PAUSE: Duration = Duration::from_millis(1);
/// Maximum number of hashes that are changed at a time.
const CONCURRENT_MAX: usize = 4;

/// The update that removes some expired fields.
#[derive(Debug)]
pub struct RemoveExpiredFields;

impl Function for RemoveExpiredFields {
    fn apply(&self, input: &Input<'_>) -> Effect {
        let hash = input.value.and_then(|it| Hash::read(it).ok());
        let hash = hash.map(|it| it.at(input.now_millis));
        // The last field stays, so the expiry of the record does not change.
        let new = hash
            .filter(|it| it.expired() > 0 && !it.is_empty())
            .map(|mut hash| {
                hash.remove_expired(UPDATE_FIELDS);
                NewValue {
                    value: Some(hash.into_value()),
                    expires_at: input.expires_at,
                }
            });
        Effect {
            // The reply is empty unless a field was removed.
            reply: new
                .as_ref()
                .map_or(Bytes::new(), |_| Bytes::from_static(b"1")),
            new,
        }
    }

    fn encode(&self) -> Bytes {
        let function = peer::Function {
            removes_expired_fields: true,
            ..Default::default()
        };
        function.encode_to_vec().into()
    }

    fn payload_bytes(&self) -> usize {
        0
    }
}

/// Runs until the node stops.
pub async fn run(
    context: NodeContext,
    coordinator: Arc<Coordinator>,
    notifications: Arc<Notifications>,
) {
    loop {
        context.clock.tick(INTERVAL).await;
        if coordinator.check_admitting().is_ok() {
            let due = coordinator.now_millis().saturating_sub(DELAY_MILLIS);
            let keys = stream::iter(context.store.with_expired_fields(due)).boxed();
            let free =
                |key| async { _ = free_fields(&context, &coordinator, &notifications, key).await };
            keys.for_each_concurrent(CONCURRENT_MAX, free).await;
        }
    }
}

/// Updates a hash until it has no expired fields. Returns `None` if it stops earlier.
async fn free_fields(
    context: &NodeContext,
    coordinator: &Coordinator,
    notifications: &Notifications,
    key: Key,
) -> Option<()> {
    yield_to_ready_tasks().await;
    context
        .replica
        .write_pause()
        .await_end(&*context.clock)
        .await;
    let delay = DELAY_MILLIS + RANK_DELAY_MILLIS * coordinator.owner_rank(&key)? as u64;
    let due = coordinator.now_millis().saturating_sub(delay);
    let state = || {
        let record = context.store.held_value(&key, None)?;
        Some((
            Hash::read(record.value()?).ok()?.at(due).expired(),
            record.version.stamp.millis(),
        ))
    };
    let (mut expired, written_at) = state()?;
    // Recent writes will remove a few fields themselves, and an update would compete with them. If there are many fields,
    // these writes may be the updates of the first owner.
    if written_at > due && (expired <= UPDATE_FIELDS || delay > DELAY_MILLIS) {
        return None;
    }
    while expired > 0 {
        context.clock.sleep(UPDATE_PAUSE).await;
        let open =
            (notifications.event_flags().includes("hexpired")).then(|| notifications.begin_write());
        let done = coordinator
            .apply(&key, Arc::new(RemoveExpiredFields))
            .await
            .ok()?;
        if open.is_some()
            && done
                .updated
                .and_then(|it| it.reply)
                .is_some_and(|it| !it.is_empty())
        {
            notifications.publish_events(&key, done.version, ["hexpired"]);
        }
        drop(open);
        context.metrics.expired_field_updates.inc();
        expired = Some(state()?.0).filter(|left| *left < expired)?;
    }
    Some(())
}
