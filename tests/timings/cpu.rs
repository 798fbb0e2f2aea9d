//! CPU overload by clients: the nodes shed load, no member is marked as down, and the nodes recover soon afterwards.

use std::time::{Duration, Instant};

use crate::harness::{
    Cluster, Options, PATIENCE,
    callers::{callers_until, clients},
    member_monitor::MemberMonitor,
    met,
    shedding::pressure,
    until,
};

/// Number of closed-loop callers. It is below a node's concurrency limit, so that the node sheds load only because of
/// its CPU utilisation.
const CALLERS: usize = 512;
/// Maximum time from the end of the load until the node stops shedding: twice `cpu_window`, plus 2 s for a slow
/// machine.
const RELEASED_WITHIN: Duration = Duration::from_secs(4);

#[tokio::test]
async fn an_overloaded_node_sheds_load_and_is_not_marked_as_down() {
    let options = Options::default()
        .setting("server.limits.cpu_threshold", "0.9")
        .setting("server.limits.cpu_window", "1s");
    let cluster = Cluster::start(3, options).await;
    let clients = clients(&cluster, CALLERS).await;
    let monitor = MemberMonitor::start(&cluster);
    let begun = Instant::now();
    let sheds = until("a node sheds", PATIENCE, async || {
        met(cluster[0].shed("cpu").await > 0, "nothing is shed")
    });
    let seen = callers_until(&clients, CALLERS, sheds).await;
    assert!(seen.other.is_empty(), "{:?}", seen.other);
    let engaged = begun.elapsed();
    let looks = monitor.finish().await;

    let begun = Instant::now();
    until("nothing is shed", PATIENCE, async || {
        match pressure(cluster[0].addresses().http).await? {
            0.0 => Ok(()),
            pressure => Err(pressure.to_string()),
        }
    })
    .await;
    let released = begun.elapsed();
    println!(
        "{CALLERS} callers: first request shed after {engaged:.1?}, members checked {looks} times; shedding ended \
         {released:.1?} after the load"
    );
    assert!(released < RELEASED_WITHIN, "{released:?}");
}
