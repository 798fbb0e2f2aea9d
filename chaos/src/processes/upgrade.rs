//! Runs nodes of an earlier release and of the current release in one cluster, and restarts each node with the release
//! that it was not running.

use std::{
    path::{Path, PathBuf},
    process::Stdio,
};

use anyhow::Context as _;
use serde_json::Value;
use shard_cache_launcher::{self as launcher, until};
use tokio::process::Command;

use super::{
    arguments::{ProcessArguments, Scenario},
    context::ScenarioContext,
    restarts,
};
use crate::nodes::Nodes;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Release {
    Earlier,
    Todays,
}

impl Release {
    const BOTH: [Self; 2] = [Self::Earlier, Self::Todays];

    /// The release with which a node starts.
    const fn at_first(scenario: Scenario, index: usize) -> Self {
        if matches!(scenario, Scenario::UpgradeKills) && index % 2 == 1 {
            Self::Todays
        } else {
            Self::Earlier
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Earlier => "the earlier release",
            Self::Todays => "the current release",
        }
    }

    /// What a switch to this release is called: `upgrade` or `downgrade`.
    const fn change(self) -> &'static str {
        match self {
            Self::Earlier => "downgrade",
            Self::Todays => "upgrade",
        }
    }

    fn program(self, arguments: &ProcessArguments) -> anyhow::Result<PathBuf> {
        let program = match self {
            Self::Earlier => arguments.released.as_ref().context("no --released")?,
            Self::Todays => &arguments.binary,
        };
        std::path::absolute(program).context("no current directory")
    }
}

/// Assigns to each node the binary with which it starts.
pub(super) fn cast(
    nodes: &mut Nodes,
    arguments: &ProcessArguments,
    scenario: Scenario,
) -> anyhow::Result<()> {
    for index in 0..nodes.addresses().len() {
        let program = Release::at_first(scenario, index).program(arguments)?;
        nodes.node_mut(index).binary = program;
    }
    Ok(())
}

/// Upgrades the nodes one by one to the current release, and then downgrades them one by one, all with graceful stops.
///
/// Before it stops the next node, it waits only as an operator would: until `cluster health` and `cluster status`
/// report a healthy cluster, and the next node reports that it is safe to stop.
pub(super) async fn rolling(context: &mut ScenarioContext<'_>) -> anyhow::Result<()> {
    let indices = context.nodes.running();
    let mut ordered = 0;
    let mut releases = vec![Release::Todays, Release::Earlier];
    if context.arguments.has_data_dirs(Scenario::Upgrade) {
        // The second upgrade finds directories that the earlier release may have left outdated.
        releases.push(Release::Todays);
    }
    for release in &releases {
        for index in &indices {
            ordered += usize::from(leave(context, *index, *release).await?);
        }
    }
    restarts::check_order(context, ordered, releases.len() * indices.len());
    check_understood(context);
    Ok(())
}

/// Kills nodes of a mixed cluster and restarts them with the other release.
///
/// The nodes of the earlier release are killed first, so that for a while all nodes have the current release. Then the
/// nodes that started with the current release are downgraded. The first of them stops gracefully instead of being
/// killed, so its slots change owners until it is back.
pub(super) async fn kills(context: &mut ScenarioContext<'_>) -> anyhow::Result<()> {
    let first = |index: &usize| Release::at_first(Scenario::UpgradeKills, *index);
    let (earlier, todays): (Vec<_>, Vec<_>) =
        (context.nodes.running().into_iter()).partition(|index| first(index) == Release::Earlier);
    if context.arguments.has_data_dirs(Scenario::UpgradeKills) {
        // Nodes of the earlier release must accept a node that returns with its boot id.
        for index in &todays {
            let fault = format!("kill {}", context.nodes.node(*index).name);
            restarts::kill(context, *index, &fault).await?;
        }
    }
    for index in earlier {
        kill(context, index, Release::Todays).await?;
    }
    let (leaving, killed) = todays
        .split_first()
        .context("no node has the current release")?;
    let ordered = leave(context, *leaving, Release::Earlier).await?;
    for index in killed {
        kill(context, *index, Release::Earlier).await?;
    }
    restarts::check_order(context, usize::from(ordered), 1);
    check_understood(context);
    Ok(())
}

async fn kill(
    context: &mut ScenarioContext<'_>,
    index: usize,
    release: Release,
) -> anyhow::Result<()> {
    let fault = format!("{}, killed", replace(context, index, release)?);
    restarts::kill(context, index, &fault).await?;
    understood(context).await
}

/// Stops a node gracefully and restarts it with `release`. Returns whether the exit code was 0.
async fn leave(
    context: &mut ScenarioContext<'_>,
    index: usize,
    release: Release,
) -> anyhow::Result<bool> {
    let fault = replace(context, index, release)?;
    let ordered = restarts::stop(context, index, &fault).await?;
    context.nodes.node_mut(index).spawn()?;
    context.nodes.ready(index, context.arguments.settle).await?;
    understood(context).await?;
    context.end_settled(&fault);
    Ok(ordered)
}

/// Selects the release for a node's next start, and returns a label for reports, such as `upgrade n1`.
fn replace(
    context: &mut ScenarioContext<'_>,
    index: usize,
    release: Release,
) -> anyhow::Result<String> {
    let program = release.program(context.arguments)?;
    let node = context.nodes.node_mut(index);
    node.binary = program;
    Ok(format!("{} {}", release.change(), node.name))
}

fn check_understood(context: &mut ScenarioContext<'_>) {
    context.check(
        true,
        "commands of both releases work with nodes of both releases",
    );
}

/// Runs `cluster health` and `cluster status` of both releases against every node, until each command reports a healthy
/// cluster with all nodes.
async fn understood(context: &ScenarioContext<'_>) -> anyhow::Result<()> {
    let running = context.nodes.running();
    let longest = context.arguments.settle;
    let wait = format!("{}s", longest.as_secs());
    for release in Release::BOTH {
        let program = release.program(context.arguments)?;
        for index in &running {
            let node = context.nodes.node(*index);
            let endpoint = node.addresses.grpc.to_string();
            let asked = format!("with the commands of {}, {}", release.name(), node.name);
            let health = format!("cluster health --wait {wait} --endpoint {endpoint}");
            let health = run_command(&program, &health).await;
            health.map_err(|error| anyhow::anyhow!("{asked} is not healthy: {error}"))?;
            let status = format!("cluster status -o json --endpoint {endpoint}");
            let what = format!("{asked} lists all nodes");
            until(&what, longest, async || {
                all_report(&run_command(&program, &status).await?, running.len())
            })
            .await?;
        }
    }
    Ok(())
}

/// Output of a command.
async fn run_command(program: &Path, arguments: &str) -> Result<String, String> {
    let mut command = Command::from(launcher::command(program));
    command
        .args(arguments.split(' '))
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let output = command.output().await.map_err(|error| error.to_string())?;
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        return Ok(printed);
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    Err(format!("{}: {printed}{errors}", output.status))
}

/// Returns an error unless the output of `cluster status` shows the given number of healthy nodes.
fn all_report(status: &str, nodes: usize) -> Result<(), String> {
    let status: Value = serde_json::from_str(status).map_err(|error| error.to_string())?;
    let listed = status["nodes"].as_array().ok_or("no nodes are listed")?;
    let well = listed
        .iter()
        .filter(|node| node["report"]["status"] == "ok");
    let agree = status["rings_agree"] == true && status["views_agree"] == true;
    match well.count() {
        well if well == nodes && listed.len() == nodes && agree => Ok(()),
        _ => Err(format!(
            "{nodes} nodes are running, but the status is {status}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_must_list_all_nodes_as_healthy() {
        let status = |report: &str| {
            format!(
                r#"{{"rings_agree":true,"views_agree":true,"nodes":[{{"report":{{"status":"ok"}}}},{{"report":{report}}}]}}"#
            )
        };
        assert_eq!(all_report(&status(r#"{"status":"ok"}"#), 2), Ok(()));
        all_report(&status(r#"{"status":"ok"}"#), 3).unwrap_err();
        all_report(&status("null"), 2).unwrap_err();
        all_report("{}", 0).unwrap_err();
    }
}
