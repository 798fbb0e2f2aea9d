//! Nodes that start on copies of their directories.

use super::*;

/// Copies the directories one after the other while a client writes, stops the nodes, and restores the copies.
async fn restored_in_turn(scratch: &Scratch, names: &[&str]) -> Cluster {
    let mut cluster = scratch.cluster(names).await;
    for name in names {
        write_until_synced(&cluster[0], cluster.nodes()).await;
        copy(&scratch.of(name), &scratch.of(&format!("{name}.backup")));
    }
    for (node, name) in names.iter().enumerate() {
        cluster[node].kill9();
        copy(&scratch.of(&format!("{name}.backup")), &scratch.of(name));
    }
    cluster
}

/// Starts a node, and waits until it has loaded its log.
async fn load(node: &mut NodeProcess) {
    node.restart().await;
    until("the log is loaded", PATIENCE, async || {
        let reason = node.health().await?["reason"].to_string();
        met(!reason.contains("loading"), reason)
    })
    .await;
}

#[tokio::test]
async fn backups_from_different_moments_restore_the_cluster_in_any_order() {
    let (scratch, names) = (Scratch::new(), ["n1", "n2", "n3"]);
    let mut cluster = restored_in_turn(&scratch, &names).await;
    for order in [
        [2, 1, 0],
        [2, 0, 1],
        [0, 2, 1],
        [1, 2, 0],
        [0, 1, 2],
        [1, 0, 2],
    ] {
        for node in order {
            load(&mut cluster[node]).await;
        }
        cluster.wait_until_safe().await;
        assert_values(&cluster[0], KEYS, Some("old")).await;
        for (node, name) in names.iter().enumerate() {
            cluster[node].kill9();
            copy(&scratch.of(&format!("{name}.backup")), &scratch.of(name));
        }
    }
}

#[tokio::test]
async fn stale_backups_wait_for_members_that_start_late() {
    let scratch = Scratch::new();
    let mut cluster = restored_in_turn(&scratch, &["n1", "n2", "n3", "n4", "n5"]).await;
    for node in [4, 0, 1] {
        load(&mut cluster[node]).await;
    }
    until_reason(&cluster[0], &["outdated", "missing: n3, n4"]).await;
    for node in [2, 3] {
        load(&mut cluster[node]).await;
    }
    started(&cluster[0], "successor", "backup").await;
    assert_values(&cluster[0], KEYS, Some("old")).await;
}

#[tokio::test]
async fn one_backup_is_not_used_after_a_restart_of_all_nodes() {
    let scratch = Scratch::new();
    let mut cluster = scratch.cluster(&["n1", "n2", "n3"]).await;
    copy(&scratch.of("n2"), &scratch.of("backup"));
    set(&cluster[0], KEYS, "new").await;
    write_until_synced(&cluster[0], cluster.nodes()).await;
    (0..3).for_each(|node| cluster[node].kill9());
    copy(&scratch.of("backup"), &scratch.of("n2"));
    for node in 0..3 {
        load(&mut cluster[node]).await;
    }
    started(&cluster[1], "new", "stale").await;
    assert_values(&cluster[1], KEYS, Some("new")).await;
}

#[tokio::test]
async fn copies_at_other_addresses_form_a_cluster_of_their_own() {
    let (scratch, names) = (Scratch::new(), ["n1", "n2", "n3"]);
    let original = scratch.cluster(&names).await;
    original.wait_until_safe().await;
    for name in names {
        copy(&scratch.of(name), &scratch.of(&format!("{name}.copy")));
    }
    // The original cannot defend its name while it is paused.
    original[0].freeze();
    let mut first = scratch.launch("n1", "n1.copy", 3).start().await;
    until_reason(&first, &["missing: n2, n3"]).await;
    let second = scratch
        .launch("n2", "n2.copy", 3)
        .seed(first.addresses().peer);
    let second = second.start().await;
    assert_values(&first, KEYS, Some("old")).await;
    set(&first, KEYS, "new").await;
    // The log of the copy must not keep the address of the original n3.
    first.kill9();
    first.restart().await;
    assert_values(&second, KEYS, Some("new")).await;
    until_reason(&first, &["absent: n3"]).await;

    original[0].thaw();
    original.wait_until_safe().await;
    for node in original.nodes() {
        assert_values(node, KEYS, Some("old")).await;
    }
}

#[tokio::test]
async fn a_copy_does_not_replace_an_original_that_is_briefly_paused() {
    let scratch = Scratch::new();
    // With this profile, a paused member is marked as down only after 12 s.
    let launch = |name, directory| {
        let launch = scratch.launch(name, directory, 3);
        launch.setting("server.gossip.profile", "wan")
    };
    let original = Cluster::launch(["n1", "n2", "n3"].map(|name| launch(name, name))).await;
    set(&original[0], KEYS, "old").await;
    copy(&scratch.of("n2"), &scratch.of("copy"));
    original[1].freeze();
    let copy = launch("n2", "copy").seed(original[0].addresses().peer);
    let waiting = "waiting until the member with this node's name answers";
    let ended = copy.refused_after(waiting, || original[1].thaw()).await;
    let (status, log) = ended.expect("the copy does not join");
    assert_eq!(status.code(), Some(1), "{log}");
    assert_values(&original[1], KEYS, Some("old")).await;
}
