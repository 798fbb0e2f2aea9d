//! Asks a node for its identity and its members, without joining the cluster. The request is a push-pull (exchange of
//! the complete member state) without any members. A starting node sends this request before it joins, to find out
//! whether its name or address is already in use.

use crate::{
    envelope::ClusterHash,
    identity::{NodeId, NodeIdentity},
    state::{State, StateError},
    view::Liveness,
};

/// The answer to an inquiry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InquiryResponse {
    /// The node that answered.
    pub by: NodeIdentity,
    /// The other members that it knows, including those that are down.
    pub others: Vec<NodeIdentity>,
    /// Those of the other members that it has not marked as down.
    pub present: Vec<NodeIdentity>,
}

/// Encodes the request: a member state of this cluster without members.
#[must_use]
pub fn encode_request(cluster_id: &str) -> Vec<u8> {
    State::new(ClusterHash::of_id(cluster_id), Vec::new(), Vec::new()).encode()
}

/// Decodes the response to an inquiry.
///
/// # Errors
/// If it is not a valid state of this cluster, or has no members.
pub fn decode_response(cluster_id: &str, bytes: &[u8]) -> Result<InquiryResponse, StateError> {
    let state = State::decode(ClusterHash::of_id(cluster_id), bytes)?;
    let mut members = state.members.iter().map(|member| member.identity);
    let by = members.next().ok_or(StateError::Malformed)?;
    let present = state.members[1..].iter();
    let present = present.filter(|member| member.liveness().is_some_and(Liveness::is_present));
    Ok(InquiryResponse {
        by,
        others: members.collect(),
        present: present.map(|member| member.identity).collect(),
    })
}

impl InquiryResponse {
    /// All members with this node id, including the answering node.
    pub fn named(&self, node_id: NodeId) -> impl Iterator<Item = &NodeIdentity> {
        let all = std::iter::once(&self.by).chain(&self.others);
        all.filter(move |member| member.node_id == node_id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_has_no_members_and_is_valid_only_in_its_cluster() {
        let bytes = encode_request("a");
        let state = State::decode(ClusterHash::of_id("a"), &bytes).unwrap();
        assert!(state.members.is_empty() && state.records.is_empty());
        assert_eq!(decode_response("a", &bytes), Err(StateError::Malformed));
        assert_eq!(
            decode_response("b", &bytes),
            Err(StateError::ForeignCluster)
        );
    }
}
