//! Memory budget for clients that send commands without reading the replies. It limits unread replies, and the commands
//! that wait until the client has read those replies.
//!
//! Most clients read the replies to a pipeline only after they have sent all of it.
//!
//! A connection reserves memory here before it buffers a *chunk*, a block of encoded replies or of received commands.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use prometheus_client::metrics::gauge::Gauge;
use thiserror::Error;

const MIB: usize = 1024 * 1024;
/// The limit per node is `server.cache.max_memory` divided by this number, plus the lesser of [`EXTRA_BYTES_MAX`] and
/// `max_memory` / [`EXTRA_SHARE`]. This limit and the budget for large values in transit ([`crate::frontend::transit`])
/// fit into the memory that a node may use in addition to its entries.
const NODE_SHARE: usize = 40;
const EXTRA_BYTES_MAX: usize = 24 * MIB;
const EXTRA_SHARE: usize = 16;

/// The budget of a node.
pub(in crate::resp) struct UnreadBudget {
    node_bytes_max: usize,
    reserved: AtomicUsize,
    /// Number of connections whose last reservation failed because of the limit per node.
    waiting: AtomicUsize,
    /// The metric for [`Self::reserved`].
    gauge: Gauge,
}

/// The part of the budget that one connection uses. Dropping it releases all reserved bytes.
pub(in crate::resp) struct ConnectionBudget {
    node: Arc<UnreadBudget>,
    reserved: usize,
    is_waiting: bool,
}

/// The limit that a reservation would exceed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub(in crate::resp) enum LimitReached {
    #[error("{max} bytes per connection")]
    Connection { max: usize },
    #[error("{max} bytes for all connections")]
    Node { max: usize },
}

impl UnreadBudget {
    /// Creates the budget of a node. `memory_bytes` is the memory limit for entries.
    pub(in crate::resp) fn new(memory_bytes: u64, gauge: Gauge) -> Arc<Self> {
        let memory = usize::try_from(memory_bytes).unwrap_or(usize::MAX);
        let extra = EXTRA_BYTES_MAX.min(memory / EXTRA_SHARE);
        Arc::new(Self {
            node_bytes_max: memory / NODE_SHARE + extra,
            reserved: AtomicUsize::new(0),
            waiting: AtomicUsize::new(0),
            gauge,
        })
    }

    pub(in crate::resp) fn for_connection(self: &Arc<Self>) -> ConnectionBudget {
        ConnectionBudget {
            node: Arc::clone(self),
            reserved: 0,
            is_waiting: false,
        }
    }

    /// Limit per connection in bytes: three quarters of the limit per node, so that one client cannot use all of it.
    const fn connection_bytes_max(&self) -> usize {
        self.node_bytes_max / 4 * 3
    }
}

impl ConnectionBudget {
    /// Limit on the unread replies of a connection, in bytes. This is a third of the limit per connection. The rest is
    /// for its buffered commands.
    pub(in crate::resp) fn reply_bytes_max(&self) -> usize {
        self.node.connection_bytes_max() / 3
    }

    /// Reserves memory for a chunk.
    pub(in crate::resp) fn reserve(&mut self, bytes: usize) -> Result<(), LimitReached> {
        let max = self.node.connection_bytes_max();
        if self.reserved + bytes > max {
            return Err(LimitReached::Connection { max });
        }
        let max = self.node.node_bytes_max;
        let before = self.node.reserved.fetch_add(bytes, Ordering::Relaxed);
        if before + bytes > max {
            self.node.reserved.fetch_sub(bytes, Ordering::Relaxed);
            self.set_waiting(true);
            return Err(LimitReached::Node { max });
        }
        self.set_waiting(false);
        self.reserved += bytes;
        self.node.gauge.inc_by(gauge_value(bytes));
        Ok(())
    }

    pub(in crate::resp) fn release(&mut self, bytes: usize) {
        self.reserved -= bytes;
        self.node.reserved.fetch_sub(bytes, Ordering::Relaxed);
        self.node.gauge.dec_by(gauge_value(bytes));
    }

    /// Returns the limit per node if another connection waits for memory and this one has reserved some. This
    /// connection must then close if its client is not reading any replies.
    pub(in crate::resp) fn contended_limit(&self) -> Option<LimitReached> {
        let is_contended = self.node.waiting.load(Ordering::Relaxed) > 0;
        let max = self.node.node_bytes_max;
        (is_contended && self.reserved > 0).then_some(LimitReached::Node { max })
    }

    /// Stops counting this connection as waiting for memory after a failed reservation. Call this when the connection
    /// needs no more memory.
    pub(in crate::resp) fn stop_waiting(&mut self) {
        self.set_waiting(false);
    }

    fn set_waiting(&mut self, is_waiting: bool) {
        if self.is_waiting == is_waiting {
            return;
        }
        self.is_waiting = is_waiting;
        if is_waiting {
            self.node.waiting.fetch_add(1, Ordering::Relaxed);
        } else {
            self.node.waiting.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl Drop for ConnectionBudget {
    fn drop(&mut self) {
        self.release(self.reserved);
        self.set_waiting(false);
    }
}

fn gauge_value(bytes: usize) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_connection_and_each_node_has_a_limit() {
        let gauge = Gauge::default();
        let node = UnreadBudget::new(400 * MIB as u64, gauge.clone());
        // 400 MiB / NODE_SHARE + EXTRA_BYTES_MAX.
        let max = 34 * MIB;
        let (mut first, mut second) = (node.for_connection(), node.for_connection());
        assert_eq!(first.reserve(max / 4 * 3), Ok(()));
        let connection = LimitReached::Connection { max: max / 4 * 3 };
        assert_eq!(first.reserve(1), Err(connection));
        assert_eq!(first.contended_limit(), None);
        assert_eq!(second.reserve(max / 2), Err(LimitReached::Node { max }));
        assert_eq!(first.contended_limit(), Some(LimitReached::Node { max }));
        assert_eq!(second.contended_limit(), None, "it has reserved nothing");
        drop(first);
        assert_eq!(second.reserve(max / 2), Ok(()));
        assert_eq!(second.contended_limit(), None, "no other connection waits");
        assert_eq!(gauge.get(), gauge_value(max / 2));
        second.release(max / 2);
        assert_eq!(gauge.get(), 0);
    }

    #[test]
    fn the_limit_is_lower_on_nodes_with_little_memory() {
        let node = UnreadBudget::new(128 * MIB as u64, Gauge::default());
        assert_eq!(node.node_bytes_max, 128 * MIB / 40 + 8 * MIB);
    }
}
