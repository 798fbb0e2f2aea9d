//! Surveys that go to all members instead of the owners of slots.

use std::{collections::BTreeMap, sync::atomic::Ordering::Acquire};

use shard_cache_membership::identity::BootId;

use super::{Keyspace, tally::small};
use crate::{
    coordinator::Unavailable,
    ring::RingMember,
    survey::{Survey, SurveyKind, SurveyResult},
    transport::LinkState,
};

impl Keyspace {
    /// The reachable peers, followed by this node.
    pub(super) fn reachable_members(&self) -> Vec<RingMember> {
        let context = &self.context;
        let mut members = Vec::from_iter((context.view.borrow().present()).map(|it| RingMember {
            node_id: it.node_id,
            boot_id: it.boot_id,
        }));
        members.retain(|it| {
            it.node_id != context.own && context.transport.reach(it.node_id) != LinkState::Down
        });
        members.push(RingMember {
            node_id: context.own,
            boot_id: BootId(context.boot.load(Acquire)),
        });
        members
    }

    /// Returns `None` if the call fails.
    pub(super) async fn ask_member(
        &self,
        member: RingMember,
        subject: SurveyKind,
    ) -> Option<SurveyResult> {
        let (context, slots) = (&self.context, Vec::new());
        let survey = Survey { slots, subject };
        match member.node_id == context.own {
            true => Some(context.replica.survey(&survey, context.clock.now())),
            false => context.transport.survey(member, survey).await.ok(),
        }
    }

    /// Fails unless each write quorum of each slot includes one of these members.
    pub(super) fn check_coverage<T>(
        &self,
        members: &BTreeMap<RingMember, T>,
    ) -> Result<(), Unavailable> {
        let (snapshot, policy) = (self.context.map.snapshot.load(), self.coordinator.policy());
        let mut checked: &[RingMember] = &[];
        for slot in snapshot.slots() {
            let all = snapshot
                .configuration(slot)
                .ok_or(Unavailable::Joining)?
                .owners();
            if std::mem::replace(&mut checked, all) == all {
                continue;
            }
            let (owners, reachable) = (
                small(all.len()),
                small(all.iter().filter(|it| members.contains_key(it)).count()),
            );
            let needed = owners + 1 - policy.quorum_of(owners, policy.write_quorum);
            if reachable < needed {
                return Err(Unavailable::NoQuorum {
                    reachable,
                    owners,
                    needed,
                });
            }
        }
        Ok(())
    }
}
