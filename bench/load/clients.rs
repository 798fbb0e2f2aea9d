//! Redis clients for comparisons whose sides take turns.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::Result;
use futures_util::future::try_join_all;
use redis::{AsyncConnectionConfig, Pipeline, Value, aio::MultiplexedConnection};

use crate::systems::System;

/// The sides of a comparison take turns of this length, so that all meet the same load on the machine.
pub(crate) const TURN: Duration = Duration::from_millis(250);
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// How much to measure, and against what.
pub(crate) struct Effort<'a> {
    /// The earlier binary that `transactions` compares with.
    pub(crate) before: Option<&'a Path>,
    /// The earlier binary that `common_commands` compares with.
    pub(crate) released: Option<&'a Path>,
    pub(crate) repetitions: usize,
    /// The time for each side of a comparison in one repetition.
    pub(crate) duration: Duration,
}

/// The sums of all turns of one side.
#[derive(Default)]
pub(crate) struct Totals {
    pub(crate) requests: u64,
    pub(crate) errors: u64,
    pub(crate) elapsed: Duration,
    pub(crate) cpu: Duration,
}

impl Totals {
    pub(crate) fn per_second_of(&self, time: Duration) -> f64 {
        self.requests as f64 / time.as_secs_f64()
    }
}

/// Clients that are connected to the nodes of a system in turn.
pub(crate) struct Clients<'a> {
    system: &'a System,
    /// Each with the number of its requests so far.
    pub(crate) connections: Vec<(MultiplexedConnection, usize)>,
}

impl<'a> Clients<'a> {
    pub(crate) async fn connect(
        system: &'a System,
        endpoints: &[String],
        count: usize,
    ) -> Result<Self> {
        let (mut connections, config) = (
            Vec::new(),
            AsyncConnectionConfig::new().set_response_timeout(Some(TIMEOUT)),
        );
        for endpoint in endpoints.iter().cycle().take(count) {
            let client = redis::Client::open(format!("redis://{endpoint}"))?;
            connections.push((
                client
                    .get_multiplexed_async_connection_with_config(&config)
                    .await?,
                0,
            ));
        }
        Ok(Self {
            system,
            connections,
        })
    }

    /// Sends requests for `time`. `commands` makes one from the number of the client and that of its request.
    /// Fails if a connection fails.
    pub(crate) async fn run(
        &mut self,
        commands: impl Fn(usize, usize) -> Pipeline,
        time: Duration,
        totals: &mut Totals,
    ) -> Result<()> {
        let (began, cpu) = (Instant::now(), self.system.cpu_time());
        let clients =
            self.connections
                .iter_mut()
                .enumerate()
                .map(async |(client, (connection, round))| {
                    let (mut requests, mut errors) = (0, 0);
                    while began.elapsed() < time {
                        *round += 1;
                        match commands(client, *round)
                            .query_async::<Value>(connection)
                            .await
                        {
                            Ok(_) => requests += 1,
                            Err(error) if error.is_io_error() => return Err(error),
                            Err(_) => errors += 1,
                        }
                    }
                    Ok((requests, errors))
                });
        for (requests, errors) in try_join_all(clients).await? {
            totals.requests += requests;
            totals.errors += errors;
        }
        totals.elapsed += began.elapsed();
        totals.cpu += self.system.cpu_time().saturating_sub(cpu);
        Ok(())
    }
}
