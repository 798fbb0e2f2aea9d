//! A node never deletes an intact log.

use super::*;

#[tokio::test]
async fn a_file_that_cannot_be_read_stops_the_start() {
    let scratch = Scratch::new();
    let mut cluster = scratch.cluster(&["n1"]).await;
    cluster[0].kill9();
    // Not even root can read a segment that links to an unmounted volume.
    let (segment, moved) = (files(&scratch.of("n1")).remove(0), scratch.of("moved"));
    fs::rename(&segment, &moved).expect("a segment");
    std::os::unix::fs::symlink(scratch.of("volume"), &segment).expect("a link");
    let refused = scratch.launch("n1", "n1", 1).refused().await;
    let (status, log) = refused.expect("the node exits");
    assert_eq!(status.code(), Some(7), "{log}");
    let path = segment.display().to_string();
    assert!(
        log.contains(&path) && log.contains("Check the path"),
        "{log}"
    );

    fs::rename(&moved, &segment).expect("a segment");
    cluster[0].restart().await;
    assert_values(&cluster[0], KEYS, Some("old")).await;
}

#[tokio::test]
async fn the_log_of_the_last_node_can_be_restored_after_a_drain() {
    let scratch = Scratch::new();
    let mut cluster = scratch.cluster(&["n1"]).await;
    let _progress = cluster.client(0).await.drain().await.expect("a drain");
    assert!(cluster[0].ended(PATIENCE).await.success());
    cluster[0].restart().await;
    assert_values(&cluster[0], KEYS, None).await;
    assert_eq!(scratch.aside_reasons("n1").await, ["left"]);
    let refused = scratch.data(&["restore"], "n1").await;
    assert!(refused.exits(1).stderr.contains("stop the node"));

    cluster[0].kill9();
    scratch.data(&["restore"], "n1").await.exits(0);
    cluster[0].restart().await;
    assert_values(&cluster[0], KEYS, Some("old")).await;

    assert_eq!(scratch.aside_reasons("n1").await, ["replaced"]);
    let discard = ["discard", "--yes", "--aside", "2"];
    scratch.data(&discard, "n1").await.exits(0);
    assert!(scratch.aside_reasons("n1").await.is_empty());
    let again = scratch.data(&discard, "n1").await;
    assert!(again.exits(1).stderr.contains("no log that was set aside"));
}
