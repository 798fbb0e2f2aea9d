//! Batches of updates that become visible in their order. `docs/internals/order.md` has the rules.

use std::{mem, slice};

use super::{Outcome, Proposed, Sorted};
use crate::{
    coordinator::{
        context::chain::can_share_chain,
        request::RequestOptions,
        update::{UpdateCoordinator, accept::Accept},
    },
    key::Key,
    operation::QueuedUpdate,
};

impl UpdateCoordinator {
    /// Executes the first updates, as far as they can form a chain, and returns their outcomes.
    pub(super) async fn update_chain(
        &self,
        keys: &[Key],
        updates: Vec<QueuedUpdate>,
        options: RequestOptions,
    ) -> Vec<Outcome> {
        let options = self.options_of_batch(options);
        let _open = self.context.flow.confirmations.open_writes();
        let Sorted {
            mut proposed,
            accepts,
            unchanged,
            queued,
        } = self.sort(keys, updates, true, options);
        // The index of the first update that is not executed.
        let mut end = queued.first().map_or(keys.len(), |it| it.0);
        let mut outcomes = Vec::with_capacity(keys.len());
        if !unchanged.is_empty() {
            // If this node's copy is outdated, the update may be a write, which must precede the later ones.
            let checked = Box::pin(self.check_unchanged(keys, unchanged, options));
            let (confirmed, outdated) = checked.await;
            end = outdated.first().map_or(end, |it| it.0);
            outcomes.extend(confirmed);
        }

        let mut pending = self.context.chains.begin(self.context.clock.monotonic());
        let count = proposed.partition_point(|it| it.index < end);
        let links = accepts[..count].array_windows().take_while(|[last, next]| {
            can_share_chain(&last.placement.configuration, &next.placement.configuration)
                && pending.add(&last.key, last.record.version, &next.key)
        });
        let count = count.min(links.count() + 1);
        self.withdraw_from(count, &mut proposed, &accepts, &mut end);

        let attempts = self.accept_batch(&accepts[..count], true, options).await;
        // No peer has stored a proposal that follows a refused one.
        let stored = attempts.iter().take_while(|it| it.may_be_applied).count();
        self.withdraw_from(stored + 1, &mut proposed, &accepts, &mut end);
        let mut open_ones = Vec::new();
        for (place, (mut it, accept)) in proposed.into_iter().zip(&accepts).enumerate() {
            let results = mem::take(&mut it.results);
            let request = slice::from_mut(&mut it.request);
            self.conclude_proposal(accept, attempts.get(place), request, results);
            match it.request.is_open() {
                true => open_ones.push(it),
                false => outcomes.push((it.index, it.end())),
            }
        }
        if let Some(first) = open_ones.first() {
            pending.allow_rounds(self.context.clock.monotonic());
            let _pending = (first.index + 1 < end).then_some(pending);
            for it in open_ones {
                let continued = self.continue_request(&keys[it.index], it, options);
                outcomes.push(Box::pin(continued).await);
            }
        }
        outcomes.retain(|it| it.0 < end);
        outcomes.sort_unstable_by_key(|it| it.0);
        outcomes.into_iter().map(|it| it.1).collect()
    }

    /// Takes back the proposals from `place` on, which no owner has stored, and lowers `end` to the index of the first.
    fn withdraw_from(
        &self,
        place: usize,
        proposed: &mut Vec<Proposed<'_>>,
        accepts: &[Accept],
        end: &mut usize,
    ) {
        let place = place.min(proposed.len());
        for (mut it, accept) in proposed.drain(place..).zip(&accepts[place..]) {
            let ballot = accept.record.version;
            (self.context.store).end_reservation(&accept.key, ballot.writer);
            self.context.store.withdraw(&accept.key, ballot);
            it.open.is_in_doubt = false;
            *end = it.index.min(*end);
        }
    }
}
