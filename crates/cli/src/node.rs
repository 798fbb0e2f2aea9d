//! `shard-cache node`: operator commands for one node.

use clap::Subcommand;
use serde_json::{Value, json};
use shard_cache_client::cluster::{
    ConfigChange, DrainProgress, ReloadResponse, SafeToStopResponse, SetLogLevelResponse,
};

use super::{
    connection::{QueryArguments, WaitArguments, block_on},
    exit::{Exit, Failure},
    hints::{self, HintsCommand},
    output,
};

/// Manage a node: check whether it can stop, shut it down, and change its hints, log level and configuration.
#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// Check whether a node can stop or fail without the loss of acknowledged writes.
    ///
    /// Exits with 0 if so. Otherwise it prints the reasons and exits with 3.
    SafeToStop {
        /// Names or ids of nodes that would stop at the same time. Default: the node that the command connects to.
        #[arg(value_name = "NODE")]
        nodes: Vec<String>,
        #[command(flatten)]
        wait: WaitArguments,
        #[command(flatten)]
        query: QueryArguments,
    },
    /// Shut a node down gracefully, as SIGTERM does, and wait until it has ended.
    ///
    /// Exits with 0 if the node has handed over all data, and with 3 otherwise. If no users are configured, the command
    /// works only on the machine of the node that it connects to.
    Drain(QueryArguments),
    #[command(subcommand)]
    Hints(HintsCommand),
    /// Change the log level of a node until it restarts or reloads its configuration.
    ///
    /// If no users are configured, the command works only on the machine of the node that it connects to.
    LogLevel {
        /// off, error, warn, info, debug or trace, or directives such as info,shard_cache::hints=debug.
        level: String,
        #[command(flatten)]
        query: QueryArguments,
    },
    /// Make a node reload its configuration, as SIGHUP does.
    ///
    /// Prints the changes, and the fields that need a restart. If the configuration is invalid, the node applies no
    /// change. If no users are configured, the command works only on the machine of the node that it connects to.
    Reload(QueryArguments),
}

pub fn run(command: &NodeCommand) -> Result<Exit, Failure> {
    match command {
        NodeCommand::SafeToStop { nodes, wait, query } => safe_to_stop(nodes, *wait, query),
        NodeCommand::Drain(query) => drain(query),
        NodeCommand::Hints(command) => hints::run(command),
        NodeCommand::LogLevel { level, query } => {
            let response = query.call(async |client| client.set_log_level(level).await)?;
            let SetLogLevelResponse { node, before } = response;
            query.output.print(
                &format!("{node} changed its log level from {before} to {level}"),
                &json!({ "node": node, "before": before, "after": level }),
            )?;
            Ok(Exit::Ok)
        }
        NodeCommand::Reload(query) => {
            let response = query.call(async |client| client.reload().await)?;
            let list = |changes: &[ConfigChange]| -> Value {
                let document = |change: &ConfigChange| json!({ "path": change.path, "before": change.before, "after": change.after });
                changes.iter().map(document).collect()
            };
            let document = json!({
                "node": response.node,
                "changed": list(&response.changed),
                "restart_needed": list(&response.restart_needed),
            });
            query.output.print(&render_reload(&response), &document)?;
            Ok(Exit::Ok)
        }
    }
}

/// Lists the changed fields, and those that need a restart.
pub fn render_reload(response: &ReloadResponse) -> String {
    let ReloadResponse {
        node,
        changed,
        restart_needed,
    } = response;
    if changed.is_empty() && restart_needed.is_empty() {
        return output::printable(&format!("{node} already uses this configuration"));
    }
    let mut text = format!("{node} reloaded its configuration");
    for (changes, note) in [(changed, ""), (restart_needed, " (needs a restart)")] {
        for ConfigChange {
            path,
            before,
            after,
        } in changes
        {
            text.push_str(&format!("\n  {path}: {before} -> {after}{note}"));
        }
    }
    output::printable(&text)
}

fn safe_to_stop(
    nodes: &[String],
    wait: WaitArguments,
    query: &QueryArguments,
) -> Result<Exit, Failure> {
    let response = block_on(async {
        let client = query.connect().await?;
        let check = async || Ok(client.safe_to_stop_together(nodes).await?);
        let is_safe = |response: &Result<SafeToStopResponse, Failure>| {
            response.as_ref().map_or(true, |response| response.safe)
        };
        wait.poll(check, is_safe).await
    })?;
    let document = json!({
        "node": response.node,
        "nodes": response.nodes,
        "safe": response.safe,
        "reasons": response.reasons,
    });
    query.output.print(&render(&response), &document)?;
    Ok(if response.safe {
        Exit::Ok
    } else {
        Exit::UNSAFE
    })
}

fn render(response: &SafeToStopResponse) -> String {
    let (subject, together) = match &response.nodes[..] {
        [] => (format!("{} is", response.node), ""),
        [node] => (format!("{node} is"), ""),
        nodes => (format!("{} are", nodes.join(", ")), " together"),
    };
    if response.safe {
        return format!("{subject} safe to stop{together}");
    }
    let reasons = response.reasons.iter();
    let reasons: String = reasons.map(|reason| format!("\n  {reason}")).collect();
    format!("{subject} not safe to stop{together}:{reasons}")
}

fn drain(query: &QueryArguments) -> Result<Exit, Failure> {
    let last = block_on(async {
        let client = query.connect().await?;
        let mut updates = client.drain().await?;
        let mut last = DrainProgress::default();
        while let Some(progress) = updates.next().await? {
            if !progress.done {
                output::progress(&progress_line(&progress));
            }
            let is_last = progress.done;
            last = progress;
            if is_last {
                break;
            }
        }
        Ok(last)
    })?;
    if !last.done {
        return Err(Failure::new(
            Exit::Unreachable,
            "INTERRUPTED",
            "the connection ended before the node reported the result; the shutdown continues",
        ));
    }
    let is_safe = last.reason.is_empty();
    let text = if is_safe {
        "the node has shut down and handed everything over".to_owned()
    } else {
        format!("the node has shut down, but not cleanly: {}", last.reason)
    };
    let document = json!({ "safe": is_safe, "reason": last.reason });
    query.output.print(&text, &document)?;
    Ok(if is_safe { Exit::Ok } else { Exit::UNSAFE })
}

fn progress_line(progress: &DrainProgress) -> String {
    let DrainProgress {
        requests,
        exchanges,
        hints,
        slots,
        ..
    } = progress;
    format!(
        "shutting down: {requests} client requests, {exchanges} requests to owners, {hints} hints and {slots} slots left"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unsafe_node_is_shown_with_all_reasons_and_escaped_names() {
        let response = SafeToStopResponse {
            node: "n1".to_owned(),
            nodes: Vec::new(),
            safe: false,
            reasons: vec![
                "n2\x1b[2J is joining".to_owned(),
                "this node has 2 undelivered hints".to_owned(),
            ],
        };
        assert_eq!(
            output::printable(&render(&response)),
            "n1 is not safe to stop:\n  n2\\x1b[2J is joining\n  this node has 2 undelivered hints"
        );
    }
}
