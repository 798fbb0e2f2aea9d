//! Kills all nodes at the same moment, and restarts them from their data directories.

use std::{collections::BTreeSet, time::Duration};

use futures_util::{StreamExt as _, stream};
use rustix::process::Signal;
use tokio::time::sleep;

use super::context::ScenarioContext;
use crate::{history::Purpose, session::Action};

const OUTAGES: usize = 10;
/// A fault begins this long before the kill, because the latest writes are the ones at risk.
const AT_RISK: Duration = Duration::from_secs(2);
/// Pause between the starts of two nodes, in every second outage.
const STAGGER: Duration = Duration::from_secs(1);
/// Number of concurrent readers after an outage.
const READERS: usize = 32;

/// After each outage, reads the keys that are new since the previous one. All keys are read again at the end of the run.
pub(super) async fn outages(context: &mut ScenarioContext<'_>) -> anyhow::Result<()> {
    let mut indices = context.nodes.running();
    let (mut unread, mut known) = (0, BTreeSet::new());
    for outage in 1..=OUTAGES {
        let fault = format!("outage {outage}");
        context.begin(&fault);
        sleep(AT_RISK).await;
        for index in &indices {
            context.nodes.node(*index).signal(Signal::KILL)?;
        }
        (indices.iter()).for_each(|index| context.nodes.node_mut(*index).kill9());
        indices.rotate_left(1);
        for index in &indices {
            context.nodes.node_mut(*index).spawn()?;
            sleep(STAGGER * u32::from(outage.is_multiple_of(2))).await;
        }
        for index in &indices {
            context
                .nodes
                .ready(*index, context.arguments.settle)
                .await?;
        }
        context.ended_settled(&fault).await?;
        let mut keys = context.recorder.keys();
        keys.retain(|key| known.insert(key.clone()));
        unread += read(context, indices[0], keys).await;
    }
    context.check(
        unread == 0,
        format!("{unread} keys could not be read after one of {OUTAGES} outages"),
    );
    Ok(())
}

/// Reads keys at one node, and returns the number that it could not read. The checker judges the values after the run.
async fn read(context: &ScenarioContext<'_>, index: usize, keys: Vec<String>) -> usize {
    let session = &context.session.for_purpose(Purpose::Probe);
    let fails = async |key: String| {
        for attempt in 1..=5 {
            if session
                .attempt(index, &key, Action::Get, attempt)
                .await
                .is_ok()
            {
                return 0;
            }
            sleep(STAGGER).await;
        }
        1
    };
    let failures = stream::iter(keys).map(fails);
    let failures = failures.buffer_unordered(READERS);
    failures.fold(0, async |sum, one| sum + one).await
}
