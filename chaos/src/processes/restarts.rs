//! Restarts every node once, after a graceful stop or a kill.

use std::time::Duration;

use tokio::time::sleep;

use super::context::ScenarioContext;

/// Maximum time for a graceful stop. It exceeds the node's own time limit for the stop, which is one minute.
pub(crate) const LEAVE_TIME: Duration = Duration::from_secs(75);
/// How long a killed node with an even index stays down, so that other nodes detect the failure. Nodes with an odd
/// index restart immediately.
const AWAY: Duration = Duration::from_secs(6);

/// Stops every node gracefully and restarts it. Before each stop, waits until the node reports that it is *safe to
/// stop*, which means that stopping it loses no data.
pub(super) async fn rolling(context: &mut ScenarioContext<'_>) -> anyhow::Result<()> {
    let mut ordered = 0;
    let indices = context.nodes.running();
    for index in &indices {
        let fault = format!("restart {}", context.nodes.node(*index).name);
        ordered += usize::from(stop(context, *index, &fault).await?);
        come_back(context, *index, &fault).await?;
    }
    check_order(context, ordered, indices.len());
    Ok(())
}

/// Stops a node gracefully once it is safe to stop, and records the start of a fault. Returns whether the exit code was
/// 0.
pub(super) async fn stop(
    context: &mut ScenarioContext<'_>,
    index: usize,
    fault: &str,
) -> anyhow::Result<bool> {
    let settle = context.arguments.settle;
    context.nodes.safe_to_stop(index, settle).await?;
    context.begin(fault);
    let status = context.nodes.node_mut(index).terminate(LEAVE_TIME).await?;
    if !status.success() {
        context.check(false, format!("{fault}: ended with {status}"));
    }
    Ok(status.success())
}

/// Records how many of the gracefully stopped nodes exited with 0.
pub(super) fn check_order(context: &mut ScenarioContext<'_>, ordered: usize, of: usize) {
    context.check(
        ordered == of,
        format!("{ordered} of {of} nodes stopped gracefully (exit code 0)"),
    );
}

/// Kills and restarts the nodes one after another, each as soon as it reports that it is safe to stop.
pub(super) async fn kills(context: &mut ScenarioContext<'_>) -> anyhow::Result<()> {
    for index in context.nodes.running() {
        let fault = format!("kill {}", context.nodes.node(index).name);
        kill(context, index, &fault).await?;
    }
    Ok(())
}

/// Kills and restarts a node, once it is safe to stop.
pub(super) async fn kill(
    context: &mut ScenarioContext<'_>,
    index: usize,
    fault: &str,
) -> anyhow::Result<()> {
    let settle = context.arguments.settle;
    context.nodes.safe_to_stop(index, settle).await?;
    context.begin(fault);
    context.nodes.node_mut(index).kill9();
    if index.is_multiple_of(2) {
        sleep(AWAY).await;
    }
    come_back(context, index, fault).await
}

async fn come_back(
    context: &mut ScenarioContext<'_>,
    index: usize,
    fault: &str,
) -> anyhow::Result<()> {
    context.nodes.node_mut(index).spawn()?;
    context.nodes.ready(index, context.arguments.settle).await?;
    context.end(fault);
    context.settled(fault).await
}
