//! Checks whether this node accepts requests, and whether it can reach enough owners of a key.

use std::{sync::atomic::Ordering, time::Duration};

use crate::{
    coordinator::{
        RequestOptions, Unavailable,
        context::CoordinatorContext,
        placement::{Placement, count_owners},
        quorum::{QuorumRequirement, QuorumRule},
    },
    key::Slot,
    transport::LinkState,
};

/// How long a request that can reach too few owners waits for links to reconnect. It checks every `LINK_PAUSE`.
const LINK_WAIT_MAX: Duration = Duration::from_millis(500);
const LINK_PAUSE: Duration = Duration::from_millis(5);

impl CoordinatorContext {
    /// Rejects new requests.
    pub(in crate::coordinator) fn stop_admitting(&self) {
        self.draining.store(true, Ordering::SeqCst);
    }

    /// Checks whether the node accepts requests.
    pub(in crate::coordinator) fn check_admitting(&self) -> Result<(), Unavailable> {
        if self.draining.load(Ordering::SeqCst) {
            return Err(Unavailable::Draining);
        }
        match self.clocks.clock_off() {
            None => Ok(()),
            Some(off) => Err(Unavailable::Clock(off)),
        }
    }

    /// Checks whether the node can serve requests for keys.
    pub(in crate::coordinator) fn check_serving(&self) -> Result<(), Unavailable> {
        self.check_admitting()?;
        let first = self.map.snapshot.configuration(Slot(0));
        first.map(|_| ()).ok_or(Unavailable::Joining)
    }

    /// Rejects a request before anything is sent if too few owners are reachable. Waits up to `LINK_WAIT_MAX` for links
    /// that are reconnecting.
    pub(in crate::coordinator) async fn check_reachable(
        &self,
        placement: &Placement,
        requirement: QuorumRequirement,
        options: RequestOptions,
    ) -> Result<(), Unavailable> {
        match self.check_reachable_now(placement, requirement) {
            Ok(()) => Ok(()),
            // Boxed because it is rare: it would enlarge the future of every request.
            Err(_) => Box::pin(self.await_links(placement, requirement, options)).await,
        }
    }

    async fn await_links(
        &self,
        placement: &Placement,
        requirement: QuorumRequirement,
        options: RequestOptions,
    ) -> Result<(), Unavailable> {
        let until = options.deadline.min(self.clock.monotonic() + LINK_WAIT_MAX);
        loop {
            let reached = self.check_reachable_now(placement, requirement);
            let may_be_reached = count_owners(placement, |owner| {
                self.transport.reach(owner) != LinkState::Down
                    || self.transport.is_connecting(owner)
            });
            if reached.is_ok()
                || self.map.stalls.of(placement.slot).is_some()
                || may_be_reached < requirement.least
                || self.clock.monotonic() >= until
            {
                return reached;
            }
            self.clock.sleep(LINK_PAUSE).await;
        }
    }

    pub(in crate::coordinator) fn is_any_connecting(&self, placement: &Placement) -> bool {
        count_owners(placement, |owner| self.transport.is_connecting(owner)) > 0
    }

    pub(in crate::coordinator) fn check_reachable_now(
        &self,
        placement: &Placement,
        requirement: QuorumRequirement,
    ) -> Result<(), Unavailable> {
        let reachable = count_owners(placement, |owner| {
            self.transport.reach(owner) != LinkState::Down
        });
        if reachable < requirement.least {
            return Err(Unavailable::NoQuorum {
                reachable,
                owners: requirement.owners,
                needed: requirement.least,
            });
        }
        if requirement.rule != QuorumRule::AnyOwner
            && requirement.least == requirement.required
            && let Some(error) = self.stall_error(placement.slot)
        {
            return Err(error);
        }
        Ok(())
    }

    /// The error for a slot whose owners wait for failed members.
    pub(in crate::coordinator) fn stall_error(&self, slot: Slot) -> Option<Unavailable> {
        let stall = self.map.stalls.of(slot)?;
        // An owner may have become full meanwhile.
        self.map.stale.mark([slot]);
        Some(Unavailable::NoQuorum {
            reachable: stall.remaining,
            owners: stall.owners,
            needed: stall.cover,
        })
    }
}
