//! Shows progress on standard error: every second on a terminal, every 10 s otherwise.

use std::{
    io::IsTerminal as _,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::time::sleep;

use crate::recorder::Recorder;

fn pace() -> Duration {
    let terminal = std::io::stderr().is_terminal();
    Duration::from_secs(if terminal { 1 } else { 10 })
}

/// Shows how many writes were acknowledged, and how many failed or have an unknown outcome. Runs until cancelled.
pub(crate) async fn show_writes(recorder: Arc<Recorder>) {
    loop {
        sleep(pace()).await;
        let (acked, refused) = recorder.writes();
        let seconds = recorder.now_us() / 1_000_000;
        eprintln!("{seconds:4} s: {acked} writes acknowledged, {refused} failed or unknown");
    }
}

/// Shows how many keys the caller has processed (`done`) out of the total (`keys`). Runs until cancelled.
pub(crate) async fn show_share(done: &AtomicUsize, keys: usize) {
    loop {
        sleep(pace()).await;
        eprintln!("  {} of {keys}", done.load(Ordering::Relaxed));
    }
}
