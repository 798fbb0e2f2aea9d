//! Builds all components of a node except its ports, and starts their background tasks.

mod builder;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use rand::rngs::StdRng;
use shard_cache_membership::driver::Setup;
use tokio::sync::{mpsc, watch};

use self::builder::{Builder, new_boot, quorums};
use super::{
    Addresses, Advertised, CoreDependencies, Membership, Node, claim, clocks,
    duplicate_node::DuplicateWatch, ring_controller::RingController,
};
use crate::{
    clock::BoxFuture,
    config::Config,
    context::NodeContext,
    expired_fields, fetch,
    hints::delivery::HintDelivery,
    popularity,
    repair::{Copier, Marks, Repair},
    slot_copy::{polling::SlotPoller, rounds::SlotHandoff},
    transport::StreamTransport,
    tree,
};

/// Capacity of the queue in which the transport reports restarted peers. If the queue is full, the transport repeats
/// the report later.
const RESTARTED_QUEUE_MAX: usize = 16;
/// Interval and batch size for the removal of expired entries.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(100);
const EXPIRY_BATCH: usize = 4096;

/// Background tasks of a node that is built but not running.
pub struct BackgroundTasks {
    ring_controller: RingController,
    targets: mpsc::Receiver<SocketAddr>,
    /// Random generators of three tasks: hint delivery, slot handoff (copying slots to new owners) and repair.
    rngs: [StdRng; 3],
    duplicates: DuplicateWatch,
    /// The same transport as in the `NodeContext`, but with its concrete type.
    transport: Arc<StreamTransport>,
}

impl Node {
    /// Builds the node without its ports, and starts its membership with the given function. Requests of clients enter
    /// at [`Node::guard`] and those of peers at [`Node::peer_parts`]. [`Node::run`] starts the background tasks.
    ///
    /// # Errors
    /// If the membership does not start.
    pub fn build<E>(
        config: &Config,
        addresses: Addresses,
        advertised: &Advertised,
        dependencies: CoreDependencies,
        membership: impl FnOnce(Setup) -> Result<Membership, E>,
    ) -> Result<(Self, BackgroundTasks), E> {
        let mut boots = dependencies.entropy.stream("boot ids");
        let process_id = new_boot(&mut boots);
        let rngs =
            ["hint delivery", "slot handoff", "repair"].map(|it| dependencies.entropy.stream(it));
        let mut builder = Builder::new(config, addresses, advertised, dependencies, process_id);
        let (membership, targets) = membership(builder.membership_setup())?;
        let (restarted_tx, restarted_peers) = mpsc::channel(RESTARTED_QUEUE_MAX);
        let data = builder.data_path(&membership, restarted_tx);
        let (found, duplicate) = watch::channel(None);
        let duplicates = DuplicateWatch {
            claim: claim(config, addresses, advertised),
            suspicions: membership.duplicates(),
            transport: Arc::clone(&data.context.transport),
            clock: Arc::clone(&data.context.clock),
            boot: Arc::clone(&data.context.boot),
            found: found.clone(),
        };
        let (ring_controller, control) =
            builder.control_plane(&data, membership, restarted_peers, found, boots);
        let tasks = BackgroundTasks {
            ring_controller,
            targets,
            rngs,
            duplicates,
            transport: Arc::clone(&data.transport),
        };
        Ok((builder.finish(data, control, duplicate), tasks))
    }

    /// Starts the background tasks.
    pub fn run(&self, tasks: BackgroundTasks) {
        let BackgroundTasks {
            ring_controller,
            targets,
            rngs: [delivery_rng, handoff_rng, repair_rng],
            duplicates,
            transport,
        } = tasks;
        let status = &self.status;
        let config = &status.config;
        let context = || self.context.clone();
        let spawn = |name, task| self.context.workers.spawn(name, task);
        let in_flight = Arc::clone(&self.in_flight);
        spawn("deadline sweep", Box::pin(in_flight.sweep()));
        spawn("link monitor", Box::pin(Arc::clone(&transport).monitor()));
        spawn("deferred operations", Box::pin(transport.flush_deferred()));
        let delivery = HintDelivery::new(context(), Arc::clone(&status.hints), delivery_rng);
        spawn("hint delivery", Box::pin(delivery.run()));
        let poller = SlotPoller {
            context: context(),
            slots: Arc::clone(&status.slots),
        };
        spawn("stale slots", Box::pin(poller.clone().follow_stale()));
        let handoff_max = config.handoff.bytes_per_second_max as u64;
        let handoff = SlotHandoff::new(poller, handoff_max, handoff_rng);
        spawn("slot handoff", Box::pin(handoff.run()));
        spawn(
            "notifications",
            Box::pin(Arc::clone(&self.notifications).run()),
        );
        let ended = crate::frontend::key_events::publish_ended_values(
            Arc::clone(&self.notifications),
            Arc::clone(&status.coordinator),
            Arc::clone(&self.context.clock),
            config.quorum.degrade,
        );
        spawn("keyspace events", Box::pin(ended));
        let stable = crate::frontend::stable_changes::report_stable_changes(
            Arc::clone(&self.notifications),
            Arc::clone(&status.coordinator),
            Arc::clone(&self.context.clock),
        );
        spawn("stable changes", Box::pin(stable));
        spawn("fetches", Box::pin(fetch::run(context())));
        spawn("staged values", Box::pin(fetch::tend_staging(context())));
        spawn("expiry", Box::pin(expire(context())));
        let fields = expired_fields::run(
            context(),
            Arc::clone(&status.coordinator),
            Arc::clone(&self.notifications),
        );
        spawn("expired fields", Box::pin(fields));
        let popular = popularity::run(context(), Arc::clone(&status.coordinator));
        spawn("popular values", Box::pin(popular));
        let NodeContext {
            clocks, node_clock, ..
        } = context();
        spawn("clock watch", Box::pin(clocks::watch(clocks, node_clock)));
        let copier =
            |settle| Copier::new(context(), config.repair.bytes_per_second_max as u64, settle);
        let coordinator = Arc::clone(&status.coordinator);
        let settle = move |key, is_protected| -> BoxFuture<bool> {
            let coordinator = Arc::clone(&coordinator);
            Box::pin(async move { coordinator.updates.settle_on_all(key, is_protected).await })
        };
        let repair = Repair::new(
            context(),
            Arc::clone(&status.slots),
            status.agreements.clone(),
            config.repair.interval,
            copier(Some(Arc::new(settle))),
            repair_rng,
        );
        spawn("repair", Box::pin(repair.run()));
        let marks = Marks::new(context(), quorums(config), copier(None));
        spawn("marks", Box::pin(marks.run()));
        let files = Arc::clone(status).watch_security_files();
        spawn("security files", Box::pin(files));
        let coordinator = Arc::clone(&status.coordinator);
        let settled = async move { coordinator.transactions.settle_abandoned_keys().await };
        spawn("abandoned keys", Box::pin(settled));
        let (
            slots,
            NodeContext {
                wal,
                store,
                workers,
                ..
            },
        ) = (Arc::clone(&status.slots), &self.context);
        wal.run(
            &**workers,
            store,
            Arc::new(move |slot| slots.checkpoint(slot)),
        );
        let (coordinator, admission) = (
            Arc::clone(&status.coordinator),
            Arc::clone(&status.admission),
        );
        let permits = async move {
            coordinator
                .permits
                .run(|it| admission.set_waiting(it))
                .await
        };
        spawn("permits", Box::pin(permits));
        spawn("duplicates", Box::pin(duplicates.run()));
        spawn("ring controller", Box::pin(ring_controller.run(targets)));
    }
}

/// Removes expired entries, and frees large values, as long as the node runs.
async fn expire(context: NodeContext) {
    let NodeContext {
        store,
        hybrid,
        clock,
        wal,
        metrics,
        ..
    } = context;
    while wal.is_recovering() {
        clock.sleep(EXPIRY_INTERVAL).await;
    }
    loop {
        let now_millis = hybrid.now(clock.wall_millis()).millis();
        let mut budget = EXPIRY_BATCH;
        store.expire_within(now_millis, &mut budget);
        let garbage_bytes = tree::free_garbage();
        metrics.garbage_bytes.set(garbage_bytes as i64);
        // If the batch limit was reached, more entries may have expired, so the pause is short.
        if budget > 0 && garbage_bytes == 0 {
            clock.tick(EXPIRY_INTERVAL).await;
        } else {
            clock.sleep(Duration::from_millis(1)).await;
        }
    }
}
