//! Computes the owners of keys, as nodes do.

use shard_cache_placement::{Candidate, KeyHash, Partitioner, SlotTable, zone_id};
use shard_cache_proto::cluster::{Member, MembersResponse};

/// The owners of all keys, computed from a list of members.
///
/// Get the list from [`Client::cluster_members`](crate::Client::cluster_members). A ring does not update itself.
/// Routing by an outdated ring only adds latency, because a node that does not own a key forwards the request to the
/// owners.
#[derive(Clone, Debug)]
pub struct Ring {
    partitioner: Partitioner,
    members: Box<[Member]>,
    table: SlotTable,
}

impl Ring {
    /// Computes the ring of these members. Returns `None` if the node that sent the list has not joined a ring yet, or
    /// uses a key hash that this release does not know.
    #[must_use]
    pub fn of_members(response: MembersResponse) -> Option<Self> {
        let slots = u16::try_from(response.slots)
            .ok()
            .filter(|slots| *slots > 0)?;
        let key_hash = match response.key_hash.as_str() {
            "" => KeyHash::default(),
            name => KeyHash::of_name(name)?,
        };
        let mut members = response.members;
        members.retain(|member| member.in_ring);
        members.sort_unstable_by_key(|member| member.node_id);
        members.truncate(usize::from(u16::MAX));
        let candidates: Vec<_> = members
            .iter()
            .map(|member| Candidate {
                node_id: member.node_id,
                zone: zone_id(&member.zone),
                replica_set: Some(member.replica_set_id).filter(|id| *id != 0),
            })
            .collect();
        let most = u8::try_from(response.replication_factor).unwrap_or(u8::MAX);
        let table = SlotTable::place(slots, &candidates, most);
        (table.owner_count() > 0).then(|| Self {
            partitioner: Partitioner { slots, key_hash },
            members: members.into(),
            table,
        })
    }

    /// Returns the owners of a key, highest rendezvous score first.
    pub fn owners<'a>(&'a self, key: &[u8]) -> impl Iterator<Item = &'a Member> + use<'a> {
        self.owner_indices(key).map(|index| &self.members[index])
    }

    /// The members that own slots, in ascending order of their ids.
    #[must_use]
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// The owners of a key as indices into [`members`](Self::members).
    pub(crate) fn owner_indices<'a>(&'a self, key: &[u8]) -> impl Iterator<Item = usize> + use<'a> {
        let owners = self.table.owners(self.partitioner.slot(key)).iter();
        owners.map(|index| usize::from(*index))
    }
}
