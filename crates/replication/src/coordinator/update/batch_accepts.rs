//! Accept rounds of different keys that share one exchange.

use crate::{
    coordinator::{
        BATCH_KEYS_MAX,
        context::{dispatch::Dispatch, write_attempts::AttemptResult},
        exchange::{
            Exchange, Hinting, WriteBatch, WriteExchange, batch_position,
            in_flight::ExchangeHandle,
            pending::{Schedule, WakeReason},
        },
        quorum::OnNewer,
        request::RequestOptions,
        update::{UpdateCoordinator, accept::Accept},
    },
    operation::{Kind, Origin},
};

impl Accept {
    fn write(&self, is_own: bool, origin: Origin) -> Kind {
        Kind::Write {
            key: self.key.clone(),
            record: self.record.clone(),
            origin,
            substitute: self.substitute.as_ref().filter(|_| !is_own).cloned(),
            receipts: self.receipts.clone(),
            base: self.base.filter(|_| !is_own).map(Box::new),
        }
    }
}

impl UpdateCoordinator {
    /// Runs at most [`BATCH_KEYS_MAX`] accept rounds, and returns their results in order. Returns none if nothing was sent. The
    /// first poll sends all operations.
    pub(in crate::coordinator) fn accept_together(
        &self,
        accepts: &[Accept],
        options: RequestOptions,
    ) -> impl Future<Output = Vec<AttemptResult>> {
        self.accept_batch(accepts, false, options)
    }

    /// Like [`Self::accept_together`]. With `is_chain`, a peer stores a proposal only if it has stored the previous one.
    pub(super) async fn accept_batch(
        &self,
        accepts: &[Accept],
        is_chain: bool,
        options: RequestOptions,
    ) -> Vec<AttemptResult> {
        debug_assert!(
            accepts.len() <= BATCH_KEYS_MAX,
            "more keys than a token can number"
        );
        let Some(handle) = self.begin_accepts(accepts, is_chain, options) else {
            return Vec::new();
        };
        let mut report = self.context.batch_report(&handle);
        loop {
            if handle.wait().await == WakeReason::Expired {
                Box::pin(self.context.await_late_replies(&handle, options)).await;
            }
            let mut own = None;
            let results = handle.write_batch(|batch| {
                report.hold_chain(batch);
                batch.release(|index, place, write| {
                    let dispatch = own.get_or_insert_with(|| {
                        let deadline = self.context.own_copy_deadline(options);
                        Dispatch::new(&self.context, accepts.len(), deadline)
                    });
                    let operation = dispatch.operation(
                        place,
                        write.slot,
                        write.configuration.id(),
                        accepts[index].write(true, Origin::Update),
                    );
                    dispatch.add(self.context.own, true, operation);
                });
                // The batch may have waited only for the owners of other keys, so its deadline does not count.
                let result = |it: &mut WriteExchange| {
                    AttemptResult::reached(it, it.tally.requirement(), WakeReason::Actionable)
                };
                own.is_none()
                    .then(|| batch.writes.iter_mut().map(result).collect())
            });
            match own {
                Some(dispatch) => dispatch.send(&handle),
                None => return results.flatten().unwrap_or_default(),
            }
        }
    }

    fn begin_accepts(
        &self,
        accepts: &[Accept],
        is_chain: bool,
        options: RequestOptions,
    ) -> Option<ExchangeHandle<'_>> {
        let mut dispatch = Dispatch::new(&self.context, accepts.len(), options.deadline);
        let (mut writes, mut patience) = (Vec::with_capacity(accepts.len()), None);
        for (index, accept) in accepts.iter().enumerate() {
            let placement = &accept.placement;
            let on_newer = accept.base.map_or(OnNewer::Abort, |_| OnNewer::Propose);
            let requirement =
                self.context
                    .requirement(placement, options, self.context.policy.write_quorum);
            let preference = dispatch.preference(placement);
            let (awaited, id) = (
                preference.prompt_copies(requirement),
                placement.configuration.id(),
            );
            dispatch.address(placement, preference.first(requirement.required));
            patience.get_or_insert_with(|| preference.patience());
            let origin = match is_chain && index > 0 {
                true => Origin::Chained,
                false => Origin::Update,
            };
            for (position, owner) in (0u8..).zip(placement.configuration.owners()) {
                let is_own = owner.node_id == self.context.own;
                if !(is_own && accept.base.is_some()) {
                    let operation = dispatch.operation(
                        batch_position(index, position),
                        placement.slot,
                        id,
                        accept.write(is_own, origin),
                    );
                    let is_awaited = awaited.contains(position);
                    match is_chain {
                        true => dispatch.add_in_order(owner.node_id, is_awaited, operation),
                        false => dispatch.add(owner.node_id, is_awaited, operation),
                    }
                }
            }
            writes.push(WriteExchange {
                tally: self.context.write_tally(placement, requirement, on_newer),
                key: accept.key.clone(),
                record: accept.record.clone(),
                slot: placement.slot,
                configuration: placement.configuration.clone(),
                hinting: Hinting::Enabled,
                requests: None,
            });
        }
        let schedule = Schedule {
            deadline: options.deadline,
            hedge_at: Some(dispatch.now.monotonic + patience?),
        };
        let handle = self
            .context
            .in_flight
            .begin(
                Exchange::WriteBatch(WriteBatch::new(writes, is_chain)),
                schedule,
            )
            .ok()?;
        dispatch.send(&handle);
        Some(handle)
    }
}
