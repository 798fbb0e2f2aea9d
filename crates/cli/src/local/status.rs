//! `shard-cache local status`.

use std::time::Duration;

use serde_json::{Value, json};
use shard_cache_client::{ClientError, HealthResponse};

use super::{
    cluster::{LocalCluster, LocalNode, requires_token},
    process::{ProcessId, ProcessState},
    redis_ports::RedisPorts,
};
use crate::{
    connection::block_on,
    exit::{Exit, Failure},
    output::{self, OutputArguments},
};

/// Timeout of each request.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// State of a node.
struct LocalNodeState<'a> {
    node: &'a LocalNode,
    process: Option<ProcessId>,
    state: ProcessState,
    /// `None` if the process is not running.
    health: Option<Result<HealthResponse, ClientError>>,
}

pub(super) fn run(cluster: &LocalCluster, output: OutputArguments) -> Result<Exit, Failure> {
    let states = block_on(async {
        let mut states = Vec::with_capacity(cluster.nodes.len());
        for node in &cluster.nodes {
            let state = cluster.state(node);
            let health = match state {
                ProcessState::Running => Some(health(node).await),
                ProcessState::Paused | ProcessState::Gone => None,
            };
            states.push(LocalNodeState {
                node,
                process: cluster.process(node),
                state,
                health,
            });
        }
        Ok(states)
    })?;
    let documents: Value = states.iter().map(document).collect();
    output.print(&render(&states), &documents)?;
    let is_healthy = states.iter().all(|node| node.health_text() == "ok");
    Ok(if is_healthy { Exit::Ok } else { Exit::Degraded })
}

async fn health(node: &LocalNode) -> Result<HealthResponse, ClientError> {
    let health = node.connect(ASK_TIMEOUT).await?.health().await;
    match health {
        Err(error) if requires_token(&error) => match node.health(ASK_TIMEOUT).await {
            Ok(health) => Ok(HealthResponse {
                status: health.status,
                ..HealthResponse::default()
            }),
            Err(_) => Err(error),
        },
        health => health,
    }
}

impl LocalNodeState<'_> {
    /// Health as reported by the node.
    fn health_text(&self) -> &str {
        match &self.health {
            Some(Ok(health)) => &health.status,
            Some(Err(_)) => "no answer",
            None => "-",
        }
    }

    fn members(&self) -> Option<(u32, u32)> {
        let health = self.health.as_ref()?.as_ref().ok()?;
        let is_told = health.members_known > 0;
        is_told.then_some((health.members_alive, health.members_known))
    }
}

fn render(states: &[LocalNodeState<'_>]) -> String {
    let columns = [
        "NODE",
        ">PID",
        "PROCESS",
        "HEALTH",
        "ALIVE",
        ">GRPC",
        ">HTTP",
        ">GOSSIP",
        ">SENTINEL",
        ">CLUSTER",
    ];
    let rows = states.iter().map(|state| {
        let dash = || "-".to_owned();
        let members = state.members();
        let RedisPorts { sentinel, cluster } = state.node.redis_ports;
        vec![
            state.node.name.clone(),
            state
                .process
                .map_or_else(dash, |process| process.number().to_string()),
            state.state.as_str().to_owned(),
            state.health_text().to_owned(),
            members.map_or_else(dash, |(alive, known)| format!("{alive} of {known}")),
            state.node.ports.grpc.to_string(),
            state.node.ports.http.to_string(),
            state.node.ports.gossip.to_string(),
            sentinel.map_or_else(dash, |port| port.to_string()),
            cluster.map_or_else(dash, |port| port.to_string()),
        ]
    });
    output::table(&columns, rows)
}

fn document(state: &LocalNodeState<'_>) -> Value {
    json!({
        "name": state.node.name,
        "pid": state.process.map(ProcessId::number),
        "process": state.state.as_str(),
        "health": state.health_text(),
        "members_alive": state.members().map(|(alive, _)| alive),
        "members_known": state.members().map(|(_, known)| known),
        "grpc_port": state.node.ports.grpc,
        "http_port": state.node.ports.http,
        "gossip_port": state.node.ports.gossip,
        "sentinel_port": state.node.redis_ports.sentinel,
        "cluster_port": state.node.redis_ports.cluster,
    })
}
