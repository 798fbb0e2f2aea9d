//! A replica as the source. It reports a working link for up to a minute after its replication has stalled, so only the
//! offset of its primary shows what it lacks.

use std::time::Duration;

use super::{Server, setback::Setback};
use crate::{
    clock::{Clock as _, Monotonic},
    exit::Failure,
    output,
    transfer::cluster::RETRY_TIME,
};

/// Maximum length of a chain of replicas.
const CHAIN_MAX: usize = 8;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// [`Server::measure_replication`] waits this long for the replica.
const MEASURE_TIME: Duration = Duration::from_millis(100);

/// The writes that the primary had at a time.
pub(super) struct Position {
    id: String,
    offset: i64,
    at: Monotonic,
}

#[derive(Default)]
pub(super) struct Replication {
    /// The position that the replica has not reached yet.
    awaited: Option<Position>,
    /// The time of the last position that the replica has reached, and when it had reached it at the latest.
    reached: (Monotonic, Monotonic),
}

impl Server {
    /// The address of the source, if it is a replica.
    fn replica(&self) -> Option<String> {
        let replica = self.histories.iter().find(|it| it.1.primary.is_some());
        replica.map(|it| it.0.clone())
    }

    async fn position_of_primary(&mut self, replica: &str) -> Result<Position, Setback> {
        let (mut address, at) = (replica.to_owned(), self.clock.monotonic());
        for _ in 0..CHAIN_MAX {
            let history = self.history_at(&address).await?;
            match history.primary {
                Some(primary) => address = primary,
                None if history.id.is_empty() => break,
                None => {
                    return Ok(Position {
                        id: history.id,
                        offset: history.offset,
                        at,
                    });
                }
            }
        }
        Err(Failure::failed(format!("{address} does not report the offset of a primary")).into())
    }

    /// Fails for a replica whose primary is unreachable, or refuses the credentials or INFO.
    pub(super) async fn check_primary(&mut self) -> Result<(), Failure> {
        let Some(replica) = self.replica() else {
            return Ok(());
        };
        let cause = match self.position_of_primary(&replica).await {
            Ok(_) => return Ok(()),
            Err(Setback::Transient(error)) => error,
            Err(Setback::Fatal(failure)) => failure.message,
        };
        let message = format!(
            "{replica} is a replica, and only its primary can tell which writes it lacks: {cause}"
        );
        Err(Failure::failed(message)
            .with_hint("import from the primary, or from a snapshot of the replica"))
    }

    /// Updates [`Self::replicated_until`]. Returns `false` if the replica has not reached the position that is awaited.
    pub(in crate::transfer) async fn measure_replication(&mut self) -> Result<bool, Failure> {
        let end = self.clock.monotonic() + MEASURE_TIME;
        self.retry(async |server| {
            while let Some(replica) = server.replica() {
                let awaited = match server.replication.awaited.take() {
                    Some(awaited) => awaited,
                    None => server.position_of_primary(&replica).await?,
                };
                let (history, now) = (server.history_at(&replica).await?, server.clock.monotonic());
                if history.id == awaited.id && history.offset >= awaited.offset {
                    server.replication.reached = (awaited.at, now);
                    break;
                }
                // Offsets of different replication ids are not comparable.
                server.replication.awaited = Some(awaited).filter(|it| it.id == history.id);
                if now >= end {
                    return Ok(false);
                }
                server.clock.sleep(POLL_INTERVAL).await;
            }
            Ok(true)
        })
        .await
    }

    /// If the source is a replica, waits until it has all writes that its primary has now.
    pub(in crate::transfer) async fn await_replication(&mut self) -> Result<(), Failure> {
        let (end, mut is_reported) = (self.clock.monotonic() + RETRY_TIME, false);
        self.replication.awaited = None;
        while !self.measure_replication().await? {
            if self.clock.monotonic() > end {
                let message = format!(
                    "the source is a replica, and has lacked writes of its primary for {RETRY_TIME:?}"
                );
                return Err(Failure::failed(message).with_hint("import from the primary"));
            }
            if !std::mem::replace(&mut is_reported, true) {
                output::note("waiting until the replica has all writes of its primary");
            }
        }
        Ok(())
    }

    /// The time up to which the primary's writes are in what the source had at `time`.
    pub(in crate::transfer) fn replicated_until(&self, time: Monotonic) -> Monotonic {
        let (position_at, reached_at) = self.replication.reached;
        match self.replica() {
            Some(_) => position_at.saturating_sub(reached_at.saturating_sub(time)),
            None => time,
        }
    }
}
