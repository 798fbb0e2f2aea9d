//! Collects the status reports of all members, and compares their views.

use std::time::Duration;

use futures_util::future::join_all;
use prost::Message as _;
use shard_cache_membership::view::{Liveness, Member};
use shard_cache_proto::{cluster as pb, peer::ReportRequest};

use super::NodeStatus;
use crate::{
    clock::BoxFuture,
    frontend::ClusterQueries as _,
    history::{next_steps, notes},
    node::owners,
};

/// Timeout for the reports of all members, so that the client gets the response within a second.
const STATUS_TIMEOUT: Duration = Duration::from_millis(700);

impl NodeStatus {
    /// Asks all members concurrently for their status. For the name of a member, `history_from` returns the time from which
    /// its history is wanted, if it is.
    pub(super) fn ask_members(
        &self,
        history_from: impl Fn(&str) -> Option<u64>,
    ) -> BoxFuture<(pb::StatusResponse, Vec<pb::NodeHistory>)> {
        let view = self.view();
        let ask = |it: &Member| self.ask_member(it, history_from(&view.name_of(it.node_id)));
        let answers = join_all(self.remembered(&view).map(ask));
        let (name, cluster_id) = (self.name.clone(), self.config.cluster.id.clone());
        let replication_factor = owners(self.config.cluster.replication_factor);
        let quorum = self.config.client.quorum;
        Box::pin(async move {
            let (mut nodes, histories): (Vec<_>, Vec<_>) = answers.await.into_iter().unzip();
            nodes.sort_by_cached_key(sort_key);
            let reports = || nodes.iter().filter_map(|node| node.report.as_ref());
            let rings_agree = agree(reports().map(|report| report.ring_hash.as_str()));
            let views_agree = agree(reports().map(|report| report.view_hash.as_str()));
            let views = views(&nodes);
            let mut status = pb::StatusResponse {
                cluster_id,
                asked: name,
                rings_agree,
                views_agree,
                replication_factor: u32::from(replication_factor),
                read_quorum: u32::from(owners(quorum.read_quorum)),
                write_quorum: u32::from(owners(quorum.write_quorum)),
                placement_warnings: super::replica_sets::warnings(
                    &nodes,
                    replication_factor.into(),
                ),
                nodes,
                views,
                ..pb::StatusResponse::default()
            };
            (status.notes, status.next_steps) = (notes(&status), next_steps(&status));
            (status, histories.into_iter().flatten().collect())
        })
    }

    /// Requests the report of a member, and its history if `history_from_millis` is set.
    fn ask_member(
        &self,
        member: &Member,
        history_from_millis: Option<u64>,
    ) -> BoxFuture<(pb::NodeStatus, Option<pb::NodeHistory>)> {
        let message = self.member_to_proto(member);
        if member.node_id == self.context.own {
            let history = history_from_millis.map(|it| self.own_history(it));
            let status = node_status(message, Ok(self.report()));
            return Box::pin(std::future::ready((status, history)));
        }
        let request = ReportRequest {
            history_from_millis,
            usage: false,
            receiver: member.boot_id.0,
        };
        // Members that are down are asked as well, because this node may be wrong about them.
        let is_down = member.liveness == Liveness::Down;
        let call = self.context.transport.report(member.node_id, request);
        let timeout = self.context.clock.sleep(STATUS_TIMEOUT);
        Box::pin(async move {
            let response = tokio::select! {
                biased;
                response = call => response.map_err(|error| error.to_string()),
                () = timeout => {
                    let error = format!("no answer within {STATUS_TIMEOUT:?}");
                    return (node_status(message, Err(error)), None);
                }
            };
            let history = response.as_ref().ok().filter(|it| !it.history.is_empty());
            let history = history.and_then(|it| pb::NodeHistory::decode(&*it.history).ok());
            let report = response.and_then(|response| {
                pb::NodeReport::decode(response.report).map_err(|error| error.to_string())
            });
            let prefix = if is_down { "down: " } else { "" };
            let report = report.map_err(|error| format!("{prefix}{error}"));
            (node_status(message, report), history)
        })
    }
}

/// Groups the nodes by their views. The most common view comes first.
fn views(nodes: &[pb::NodeStatus]) -> Vec<pb::View> {
    let mut views: Vec<pb::View> = Vec::new();
    for node in nodes {
        let (Some(member), Some(report)) = (&node.member, &node.report) else {
            continue;
        };
        if let Some(same) = views.iter_mut().find(|view| view.hash == report.view_hash) {
            same.seen_by.push(member.name.clone());
            continue;
        }
        let all = nodes.iter().filter_map(|node| node.member.as_ref());
        let (alive, not_alive) = if report.alive.is_empty() {
            (Vec::new(), Vec::new())
        } else {
            all.map(|member| (member, report.alive.contains(&member.node_id)))
                .partition::<Vec<_>, _>(|(_, is_alive)| *is_alive)
        };
        let names = |members: Vec<(&pb::Member, bool)>| -> Vec<String> {
            let named = members.into_iter().map(|(member, _)| member.name.clone());
            named.collect()
        };
        views.push(pb::View {
            hash: report.view_hash.clone(),
            seen_by: vec![member.name.clone()],
            alive: names(alive),
            not_alive: names(not_alive),
        });
    }
    views.sort_by_key(|view| std::cmp::Reverse(view.seen_by.len()));
    views
}

fn node_status(member: pb::Member, report: Result<pb::NodeReport, String>) -> pb::NodeStatus {
    pb::NodeStatus {
        member: Some(member),
        error: report.as_ref().err().cloned().unwrap_or_default(),
        report: report.ok(),
    }
}

fn agree<'a>(mut values: impl Iterator<Item = &'a str>) -> bool {
    let first = values.next();
    first.is_some_and(|first| !first.is_empty() && values.all(|value| value == first))
}

fn sort_key(node: &pb::NodeStatus) -> [String; 3] {
    let key = |it: &pb::Member| [&it.replica_set, &it.zone, &it.name].map(String::clone);
    node.member.as_ref().map(key).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str, id: u64, sees: Option<&[u64]>) -> pb::NodeStatus {
        pb::NodeStatus {
            member: Some(pb::Member {
                name: name.to_owned(),
                node_id: id,
                ..pb::Member::default()
            }),
            report: sees.map(|alive| pb::NodeReport {
                view_hash: format!("{alive:?}"),
                alive: alive.to_vec(),
                ..pb::NodeReport::default()
            }),
            error: String::new(),
        }
    }

    #[test]
    fn each_view_lists_its_nodes_and_the_members_that_it_lacks() {
        let nodes = [
            node("a", 1, Some(&[1])),
            node("b", 2, Some(&[2, 3])),
            node("c", 3, Some(&[2, 3])),
            node("d", 4, None),
        ];
        let views: Vec<_> = views(&nodes)
            .into_iter()
            .map(|view| {
                (
                    view.seen_by.join(" "),
                    view.alive.join(" "),
                    view.not_alive.join(" "),
                )
            })
            .collect();
        let expected = [("b c", "b c", "a d"), ("a", "a", "b c d")];
        let expected =
            expected.map(|(by, alive, not)| (by.to_owned(), alive.to_owned(), not.to_owned()));
        assert_eq!(views, expected);
    }

    #[test]
    fn a_report_without_members_still_counts_as_a_view() {
        let mut silent = node("a", 1, Some(&[]));
        if let Some(report) = &mut silent.report {
            report.view_hash = "h".to_owned();
        }
        let views = views(&[silent]);
        assert_eq!(
            (views.len(), views[0].seen_by.len(), views[0].alive.len()),
            (1, 1, 0)
        );
    }
}
