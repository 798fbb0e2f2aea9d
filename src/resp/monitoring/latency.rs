//! LATENCY: spikes in the duration of commands, and a histogram for each command.

use std::{collections::VecDeque, time::Duration};

use super::statistics::CommandTotals;
use crate::{
    resp::{Port, commands::command::LatencyCommand, wire::reply::Reply},
    sync::lock,
};

/// The only event for which the node records spikes.
const EVENT: &str = "command";
/// Maximum number of spikes, as in Redis. A further spike replaces the oldest one.
const SPIKES_MAX: usize = 160;

/// The seconds in which a slow command has finished.
#[derive(Default)]
pub(in crate::resp) struct Spikes {
    /// The Unix time, and the longest duration in this second in milliseconds. The oldest spike is first.
    history: VecDeque<(u64, u64)>,
    /// The longest duration since the last reset, in milliseconds.
    longest_millis: u64,
}

impl Spikes {
    /// Records a slow command. Ignores a duration of less than a millisecond.
    pub(super) fn add(&mut self, seconds: u64, duration: Duration) {
        let millis = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        if millis == 0 {
            return;
        }
        self.longest_millis = self.longest_millis.max(millis);
        match self.history.back_mut() {
            Some((at, longest)) if *at == seconds => *longest = millis.max(*longest),
            _ => self.history.push_back((seconds, millis)),
        }
        if self.history.len() > SPIKES_MAX {
            self.history.pop_front();
        }
    }

    fn latest(&self) -> Reply {
        let latest = self.history.back().map(|&(at, millis)| {
            let figures = [at, millis, self.longest_millis].map(Reply::count);
            Reply::Array([Reply::text(EVENT)].into_iter().chain(figures).collect())
        });
        Reply::Array(latest.into_iter().collect())
    }

    fn history(&self) -> Reply {
        let spike =
            |&(at, millis): &(u64, u64)| Reply::Array(vec![Reply::count(at), Reply::count(millis)]);
        Reply::Array(self.history.iter().map(spike).collect())
    }

    fn summary(&self, threshold: Duration) -> String {
        let Some((_, latest)) = self.history.back() else {
            return format!("No latency spikes. server.resp.slowlog_threshold is {threshold:?}.\n");
        };
        format!(
            "Latency spikes: {}. The latest took {latest} ms, and the longest {} ms. \
             server.resp.slowlog_threshold is {threshold:?}.\n\
             SLOWLOG GET lists the commands. Their durations include the wait for other nodes.\n",
            self.history.len(),
            self.longest_millis,
        )
    }
}

pub(in crate::resp) fn reply(port: &Port, command: &LatencyCommand) -> Reply {
    let includes =
        |names: &[String], name: &str| names.is_empty() || names.iter().any(|it| it == name);
    let spikes = || lock(&port.monitoring.spikes);
    match command {
        LatencyCommand::Latest => spikes().latest(),
        LatencyCommand::History(event) if event == EVENT => spikes().history(),
        LatencyCommand::History(_) => Reply::Array(Vec::new()),
        LatencyCommand::Reset(events) => Reply::flag(
            includes(events, EVENT) && !std::mem::take(&mut *spikes()).history.is_empty(),
        ),
        LatencyCommand::Histogram(names) => {
            let totals = port
                .monitoring
                .commands
                .totals()
                .filter(|it| includes(names, it.name));
            Reply::Map(
                totals
                    .map(|it| (Reply::text(it.name), histogram(&it)))
                    .collect(),
            )
        }
        LatencyCommand::Doctor => {
            Reply::Text(spikes().summary(port.guard.limits.slowlog_threshold).into())
        }
    }
}

/// The cumulative histogram of a command, without empty buckets.
fn histogram(totals: &CommandTotals) -> Reply {
    let (mut buckets, mut calls) = (Vec::new(), 0);
    for (exponent, count) in totals
        .buckets
        .iter()
        .enumerate()
        .filter(|(_, count)| **count > 0)
    {
        calls += count;
        buckets.push((Reply::Integer(1 << exponent), Reply::count(calls)));
    }
    Reply::Map(vec![
        (Reply::text("calls"), Reply::count(calls)),
        (Reply::text("histogram_usec"), Reply::Map(buckets)),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_history_keeps_the_longest_spike_of_each_of_the_latest_seconds() {
        let mut spikes = Spikes::default();
        spikes.add(0, Duration::from_secs(1));
        for seconds in 1..=200 {
            for millis in [20, 30, 10] {
                spikes.add(seconds, Duration::from_millis(millis));
            }
        }
        spikes.add(201, Duration::from_micros(999));
        assert!(
            spikes
                .history
                .iter()
                .copied()
                .eq((41..=200).map(|at| (at, 30)))
        );
        assert_eq!(spikes.longest_millis, 1000);
    }
}
