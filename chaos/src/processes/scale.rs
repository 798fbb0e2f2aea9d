//! Scales a cluster from three nodes to six, and back to three.

use futures_util::{StreamExt as _, stream};

use super::{context::ScenarioContext, restarts};
use crate::{
    history::{Event, Purpose},
    session::Action,
};

/// Indexes of the nodes that join and leave.
const PASSING: std::ops::Range<usize> = 3..6;
/// Number of concurrent readers while the cluster has six nodes, and number of keys that they read.
const READERS: usize = 8;
const KEYS_MAX: usize = 4_000;

/// Starts three more nodes one after another, and then stops them gracefully.
pub(super) async fn scale(context: &mut ScenarioContext<'_>) -> anyhow::Result<()> {
    for index in PASSING {
        let fault = format!("join {}", context.nodes.node(index).name);
        context.begin(&fault);
        context.nodes.node_mut(index).spawn()?;
        context.nodes.ready(index, context.arguments.settle).await?;
        context.session.join(index).await?;
        context.recorder.event(Event::Join { node: index as u32 });
        context.ended_settled(&fault).await?;
    }
    read_at_joined(context).await;
    let mut ordered = 0;
    for index in PASSING {
        let fault = format!("leave {}", context.nodes.node(index).name);
        context.begin(&fault);
        let status = context
            .nodes
            .node_mut(index)
            .terminate(restarts::LEAVE_TIME)
            .await?;
        context.session.leave(index);
        context.recorder.event(Event::Leave { node: index as u32 });
        ordered += usize::from(status.success());
        context.ended_settled(&fault).await?;
    }
    restarts::check_order(context, ordered, PASSING.len());
    Ok(())
}

/// Reads keys at the nodes that have joined, while the load continues.
async fn read_at_joined(context: &mut ScenarioContext<'_>) {
    let keys = context.recorder.keys();
    // Takes every n-th key to include keys of all writers, because the list is sorted and each key starts with the name
    // of its writer.
    let keys = keys.iter().step_by(keys.len().div_ceil(KEYS_MAX).max(1));
    eprintln!("  reading {} keys at the nodes that joined", keys.len());
    let session = &context.session.for_purpose(Purpose::Probe);
    let read = async |key: &String| {
        for index in PASSING {
            // Ignores the result here. `attempt` records it, and the checker verifies it after the run.
            session.attempt(index, key, Action::Get, 1).await.ok();
        }
    };
    stream::iter(keys).for_each_concurrent(READERS, read).await;
}
