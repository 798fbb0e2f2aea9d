//! Alarms: watches of a request that waits until its key changes.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::sync::Notify;

use super::{Change, ClientId, Listener, Notifications};
use crate::key::Key;

/// Pause before a request watches a key again after its watch was lost. The next watch may be lost at once, too.
const LOST_PAUSE: Duration = Duration::from_millis(50);

/// Wakes a waiting request. Dropping it ends its watch.
pub struct Alarm<'a> {
    notifications: &'a Notifications,
    id: ClientId,
    bell: Arc<Bell>,
}

#[derive(Default)]
struct Bell {
    rung: Notify,
    /// Whether a write has caused the last alarm.
    is_write: AtomicBool,
}

impl Notifications {
    #[must_use]
    pub fn alarm(&self) -> Alarm<'_> {
        Alarm {
            notifications: self,
            id: self.last_alarm.fetch_sub(1, Relaxed) - 1,
            bell: Arc::default(),
        }
    }
}

impl Alarm<'_> {
    /// Watches a key once. Read the key only after this has completed.
    pub async fn watch(&self, key: &Key) {
        let listener = Arc::clone(&self.bell) as Arc<dyn Listener>;
        self.notifications.watch(key, self.id, &listener).await;
    }

    /// Waits until the watched key has changed, or may have.
    pub async fn changed(&self) {
        self.bell.rung.notified().await;
        if !self.bell.is_write.load(Relaxed) {
            self.notifications.context.clock.sleep(LOST_PAUSE).await;
        }
    }
}

impl Drop for Alarm<'_> {
    fn drop(&mut self) {
        self.notifications.unwatch(self.id);
    }
}

impl Listener for Bell {
    fn changed(&self, change: &Change) {
        let is_write = matches!(change, Change::Key(_, Some(_)));
        self.is_write.store(is_write, Relaxed);
        self.rung.notify_one();
    }
}
