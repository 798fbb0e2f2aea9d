//! Collects the usage of all members.

use std::time::Duration;

use futures_util::future::join_all;
use prost::Message as _;
use shard_cache_membership::view::{Liveness, Member};
use shard_cache_proto::{cluster::UsageResponse, peer::ReportRequest};

use super::NodeStatus;
use crate::usage::{memory, merge::merge};

/// Timeout for the report of a member.
const TIMEOUT: Duration = Duration::from_secs(2);

impl NodeStatus {
    pub(super) async fn own_usage(&self) -> UsageResponse {
        let mut usage = memory::report(&self.context.store, self.coordinator.now_millis()).await;
        self.traffic.report(&mut usage);
        usage.copies = self.owned_ratio();
        usage
    }

    pub(super) async fn cluster_usage(&self) -> UsageResponse {
        let view = self.view();
        let mut members = Vec::from_iter(self.remembered(&view));
        members.sort_by_cached_key(|it| self.name_of(&view, it.node_id));
        let answers = join_all(members.iter().map(|it| self.usage_of(it))).await;
        merge(
            members
                .iter()
                .map(|it| self.name_of(&view, it.node_id))
                .zip(answers)
                .collect(),
        )
    }

    async fn usage_of(&self, member: &Member) -> Result<UsageResponse, String> {
        if member.node_id == self.context.own {
            return Ok(self.own_usage().await);
        } else if member.liveness == Liveness::Down {
            return Err("it is down".to_owned());
        }
        let request = ReportRequest {
            usage: true,
            receiver: member.boot_id.0,
            ..ReportRequest::default()
        };
        tokio::select! {
            biased;
            response = self.context.transport.report(member.node_id, request) => {
                UsageResponse::decode(response.map_err(|it| it.to_string())?.usage).map_err(|it| it.to_string())
            }
            () = self.context.clock.sleep(TIMEOUT) => Err(format!("no answer within {TIMEOUT:?}")),
        }
    }
}
