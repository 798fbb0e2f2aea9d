//! Profiles of a running node, as `go tool pprof` requests them.

use std::io::Read as _;

use flate2::read::GzDecoder;
use prost::Message as _;
use shard_cache_proto::profile::Profile;

use crate::harness::{LaunchOptions, node::NodeProcess};

/// Returns the profile at a path, and the names of all functions in it.
async fn profile(node: &NodeProcess, path: &str) -> (Profile, Vec<String>) {
    let response = node.http(path).await.expect("an answer");
    assert_eq!(response.status, 200, "{path}: {}", response.text());
    let mut bytes = Vec::new();
    GzDecoder::new(response.body.as_slice())
        .read_to_end(&mut bytes)
        .expect("a profile is gzipped");
    let profile = Profile::decode(bytes.as_slice()).expect("a valid profile");
    let names = profile.function.iter();
    let names = names.map(|function| text(&profile, function.name).to_owned());
    let names = names.collect();
    (profile, names)
}

fn text(profile: &Profile, place: i64) -> &str {
    &profile.string_table[usize::try_from(place).expect("an index of the table")]
}

fn unit(profile: &Profile) -> &str {
    text(profile, profile.sample_type[0].unit)
}

#[tokio::test]
async fn tasks_are_profiled_with_names() {
    let node = LaunchOptions::new("n1", 1).start().await;
    // The client's connection appears as a task in the profile.
    let client = node.client().await;
    let (tasks, names) = profile(&node, "/debug/pprof/goroutine").await;
    assert_eq!(unit(&tasks), "count");
    for name in ["client connection", "client port", "hint delivery"] {
        assert!(names.iter().any(|found| found == name), "{names:?}");
    }
    drop(client);

    let short = node.http("/debug/pprof/goroutine?debug=1").await;
    let short = short.expect("an answer").text();
    assert!(short.contains(" client port: oldest "), "{short}");
    let long = node.http("/debug/pprof/goroutine?debug=2").await;
    assert!(long.expect("an answer").text().contains(" [waiting]: "));
    let index = node.http("/debug/pprof/").await.expect("an answer");
    assert!(index.text().contains("heap"));
}

#[cfg(feature = "profiling")]
#[tokio::test]
async fn cpu_time_and_memory_are_profiled_with_names() {
    use std::time::Duration;

    use crate::harness::{
        PATIENCE,
        load::{Load, LoadOptions},
        met, until,
    };

    let node = LaunchOptions::new("n1", 1).start().await;
    let options = LoadOptions {
        writers: 4,
        pause: Duration::from_millis(1),
    };
    let load = Load::start(&[node.client().await], options);
    load.wait_for(10).await;
    until("the profile has samples", PATIENCE, async || {
        let (cpu, names) = profile(&node, "/debug/pprof/profile?seconds=1").await;
        assert_eq!(unit(&cpu), "count");
        met(
            !cpu.sample.is_empty() && names.iter().any(|name| name.contains("shard_cache")),
            format!("{names:?}"),
        )
    })
    .await;

    let (heap, names) = profile(&node, "/debug/pprof/heap").await;
    assert_eq!(unit(&heap), "bytes");
    let held: i64 = heap.sample.iter().map(|sample| sample.value[0]).sum();
    assert!(held > 0, "{names:?}");
    assert!(
        heap.drop_frames > 0,
        "frames of the allocator itself are dropped"
    );
}

#[cfg(not(feature = "profiling"))]
#[tokio::test]
async fn a_build_without_cpu_and_heap_profiles_reports_it() {
    let node = LaunchOptions::new("n1", 1).start().await;
    for path in ["/debug/pprof/profile?seconds=1", "/debug/pprof/heap"] {
        let refused = node.http(path).await.expect("an answer");
        assert_eq!(refused.status, 501, "{path}: {}", refused.text());
        assert!(refused.text().contains("make build"), "{}", refused.text());
    }
}

#[cfg(feature = "profiling")]
#[tokio::test]
async fn only_one_profile_is_recorded_at_a_time() {
    use crate::harness::{PATIENCE, until};

    let node = LaunchOptions::new("n1", 1).start().await;
    let minute = || node.http("/debug/pprof/profile?seconds=60");
    // Two requests run at once. The node records a profile for the first, and rejects the second immediately.
    let refused = tokio::select! {
        response = minute() => response,
        response = minute() => response,
    };
    assert_eq!(refused.expect("an answer").status, 429);
    // The first client has disconnected, which ends its profile.
    until("another one is taken", PATIENCE, async || {
        match node.http("/debug/pprof/goroutine").await?.status {
            200 => Ok(()),
            status => Err(status.to_string()),
        }
    })
    .await;
}

#[tokio::test]
async fn the_duration_of_a_profile_is_limited() {
    let node = LaunchOptions::new("n1", 1).start().await;
    for seconds in ["0", "61", "-1", "x"] {
        let path = format!("/debug/pprof/profile?seconds={seconds}");
        let refused = node.http(&path).await.expect("an answer");
        let message = refused.json()["error"]["message"].to_string();
        assert_eq!(refused.status, 400, "{message}");
        assert!(
            message.contains(seconds) && message.contains("60"),
            "{message}"
        );
    }
}

#[tokio::test]
async fn profiles_can_be_disabled() {
    let node = LaunchOptions::new("n1", 1)
        .setting("debug.pprof", "off")
        .start()
        .await;
    let refused = node.http("/debug/pprof/heap").await.expect("an answer");
    assert_eq!(refused.status, 404);
    assert!(refused.text().contains("debug.pprof"), "{}", refused.text());
}
