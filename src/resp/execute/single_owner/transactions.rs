//! Executes a transaction synchronously if this node is the only owner of its keys.

use crate::{
    coordinator::{SingleOwner, transaction::Need},
    resp::{
        commands::call::ReplyLimit,
        execute::{
            requests::Route,
            transaction_limits::{SINGLE_OWNER_KEYS_MAX, SINGLE_OWNER_RUNS_MAX},
            transactions::{
                ClientTransaction,
                path::TransactionPath,
                run::{check_limits, run},
            },
        },
        wire::reply::Reply,
    },
};

impl Route {
    /// Returns `None` without changing anything if the transaction needs the general path: it has keys of other owners,
    /// questions, messages or watched keys to check, it is long or fails, or another thread has changed one of its keys.
    pub(in crate::resp) fn transact_as_single_owner(
        &self,
        owner: &SingleOwner<'_>,
        transaction: &ClientTransaction,
    ) -> Option<Reply> {
        let TransactionPath::SingleOwner = self.path_of(transaction, true, owner.began()) else {
            return None;
        };
        let mut state = self.begin_state(transaction, [transaction].into_iter());
        for _ in 0..SINGLE_OWNER_RUNS_MAX {
            let workspace = &mut state.workspace;
            if workspace.len() > SINGLE_OWNER_KEYS_MAX {
                return None;
            }
            let missing = workspace.take_missing();
            let keys = missing.iter().map(|(place, _)| workspace.key(*place));
            self.guard.coordinator.prefetch_for_updates(keys);
            for (place, need) in missing {
                // As in a cluster, where a transaction on one key is an update.
                let is_lookup = need != Need::Presence && workspace.len() > 1;
                let read = owner.read(workspace.key(place), is_lookup)?;
                workspace.store(place, need, read);
            }
            let results;
            state.message_bytes = 0;
            (results, state) = run(
                transaction,
                &[],
                &mut ReplyLimit::of_transaction(transaction.caller),
                state,
            );
            if state.work.is_run_long() || state.answers.has_missing() {
                return None;
            }
            let reply = check_limits(&state)
                .and(results)
                .ok()
                .filter(|it| it.messages.is_empty())?
                .reply;
            if !state.workspace.has_missing() {
                let keys = state.workspace.take_keys(false);
                return owner.commit(&keys, None).ok().map(|_version| reply);
            }
            state.workspace.reset();
        }
        None
    }
}
