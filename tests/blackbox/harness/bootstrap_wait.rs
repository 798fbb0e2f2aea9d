//! Lets a test check that its nodes do not form a ring on their own, without a fixed sleep. The test starts its nodes
//! with the setting `BOOTSTRAP`. This module then starts an unrelated node with the same setting, and waits until that
//! node has formed a ring. By then, the test's nodes, which started earlier, have had enough time to do the same.

use super::{LaunchOptions, PATIENCE, met, until};

/// How long a node waits for other members before it forms a ring of its own.
pub(crate) const BOOTSTRAP: (&str, &str) = ("cluster.bootstrap_wait", "100ms");

/// Starts a node that may form a ring of its own, and waits until it has done so.
pub(crate) async fn wait_until_one_is_alone() {
    let unrelated = LaunchOptions::new("unrelated", 1).setting(BOOTSTRAP.0, BOOTSTRAP.1);
    let unrelated = unrelated.start().await;
    until("a node forms its own ring", PATIENCE, async || {
        let health = unrelated.health().await?;
        met(health["status"] == "ok", health)
    })
    .await;
}
