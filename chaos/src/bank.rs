//! Bank transfers over the Redis protocol, in addition to the ordinary load.
//!
//! Each *teller* moves amounts between accounts that start at 0, and counts its transfers in the same transaction. Every
//! read of all accounts must add up to 0. At the end, each count must include all acknowledged transfers, and no refused one.

use std::time::Duration;

use futures_util::future::{join, join_all};
use redis::{
    AsyncConnectionConfig, Cmd, FromRedisValue, Pipeline, RedisError, RedisResult, Value,
    aio::MultiplexedConnection,
};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::verdict::Verdict;

const ACCOUNTS: usize = 20;
const TELLERS_PER_NODE: usize = 2;
const TELLER_PAUSE: Duration = Duration::from_millis(20);
const AUDIT_PAUSE: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(5);
/// With fewer acknowledged transfers or fewer sums, a run is inconclusive.
const RESULTS_MIN: u64 = 100;
const TRANSFER: &str = "redis.call('DECRBY', KEYS[1], ARGV[1]) redis.call('INCRBY', KEYS[2], ARGV[1]) \
    return redis.call('INCR', KEYS[3])";

/// The transfers of one teller.
#[derive(Clone, Copy, Default, Debug)]
struct Transfers {
    acknowledged: u64,
    unknown: u64,
}

/// What the clients have seen.
#[derive(Default, Debug)]
pub(crate) struct Books {
    transfers: Vec<Transfers>,
    /// The sum of each read of all accounts.
    sums: Vec<i64>,
    /// For each node, the counts of all tellers after the run.
    counts: Vec<RedisResult<Vec<i64>>>,
}

/// The accounts of one run.
pub(crate) struct Bank<'a> {
    pub(crate) nodes: &'a [String],
    /// The start of all keys.
    pub(crate) run: &'a str,
}

/// The outcome of a command that changes a key.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Attempt<T> {
    Acknowledged(T),
    NotApplied,
    Unknown,
}

/// A connection to a node, which is opened again after a failure.
pub(crate) struct Connection<'a> {
    address: &'a str,
    open: Option<MultiplexedConnection>,
}

impl<'a> Connection<'a> {
    pub(crate) const fn to(address: &'a str) -> Self {
        Self {
            address,
            open: None,
        }
    }

    /// Takes the open connection, or connects.
    pub(crate) async fn open(&mut self) -> RedisResult<MultiplexedConnection> {
        if let Some(open) = self.open.take() {
            return Ok(open);
        }
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(TIMEOUT))
            .set_response_timeout(Some(TIMEOUT));
        let client = redis::Client::open(format!("redis://{}", self.address))?;
        client
            .get_multiplexed_async_connection_with_config(&config)
            .await
    }

    /// Executes commands. Fails if any reply is an error.
    pub(crate) async fn query(&mut self, commands: &Pipeline) -> RedisResult<Vec<Value>> {
        let mut open = self.open().await?;
        let replies = commands.query_async(&mut open).await?;
        self.open = Some(open);
        Ok(replies)
    }

    /// Sends a command once.
    pub(crate) async fn attempt<T: FromRedisValue>(&mut self, command: &Cmd) -> Attempt<T> {
        let Ok(mut open) = self.open().await else {
            return Attempt::NotApplied;
        };
        match command.query_async(&mut open).await {
            Ok(reply) => {
                self.open = Some(open);
                Attempt::Acknowledged(reply)
            }
            Err(error) if may_be_applied(&error) => Attempt::Unknown,
            Err(_) => Attempt::NotApplied,
        }
    }

    /// Reads numbers at one moment, with MGET or with a transaction.
    async fn read(&mut self, keys: &[String], is_mget: bool) -> RedisResult<Vec<i64>> {
        let mut open = self.open().await?;
        let numbers: Vec<Option<i64>> = if is_mget {
            redis::cmd("MGET").arg(keys).query_async(&mut open).await?
        } else {
            let mut gets = redis::pipe();
            keys.iter().for_each(|key| _ = gets.get(key));
            gets.atomic().query_async(&mut open).await?
        };
        self.open = Some(open);
        Ok(numbers.into_iter().map(Option::unwrap_or_default).collect())
    }
}

impl Bank<'_> {
    /// Runs tellers and an auditor at each node until `stop` is cancelled, and then reads all keys at each node.
    pub(crate) async fn run(&self, stop: &CancellationToken) -> Books {
        let tellers = 0..self.nodes.len() * TELLERS_PER_NODE;
        let transfers = join_all(tellers.clone().map(|teller| self.transfer(teller, stop)));
        let sums = join_all(self.nodes.iter().map(|node| self.audit(node, stop)));
        let (transfers, sums) = join(transfers, sums).await;
        let mut books = Books {
            transfers,
            sums: sums.concat(),
            counts: Vec::new(),
        };
        let keys = Vec::from_iter(
            self.accounts()
                .chain(tellers.map(|teller| self.count(teller))),
        );
        for node in self.nodes {
            let numbers = Connection::to(node).read(&keys, false).await;
            books
                .sums
                .extend(numbers.iter().map(|it| it[..ACCOUNTS].iter().sum::<i64>()));
            books.counts.push(numbers.map(|it| it[ACCOUNTS..].to_vec()));
        }
        books
    }

    fn account(&self, number: usize) -> String {
        format!("{}-account-{}", self.run, number % ACCOUNTS)
    }

    fn accounts(&self) -> impl Iterator<Item = String> {
        (0..ACCOUNTS).map(|number| self.account(number))
    }

    fn count(&self, teller: usize) -> String {
        format!("{}-transfers-{teller}", self.run)
    }

    /// The transfer with this number, by turns a script and a MULTI.
    fn commands(&self, teller: usize, number: usize) -> Pipeline {
        let from = number * 7 + teller;
        let (from, to) = (
            self.account(from),
            self.account(from + 1 + number % (ACCOUNTS - 1)),
        );
        let (amount, count, mut commands) = (1 + number % 97, self.count(teller), redis::pipe());
        match number % 2 {
            0 => commands
                .cmd("EVAL")
                .arg(TRANSFER)
                .arg(3)
                .arg(&[from, to, count])
                .arg(amount),
            _ => commands
                .atomic()
                .decr(from, amount)
                .incr(to, amount)
                .incr(count, 1),
        };
        commands
    }

    async fn transfer(&self, teller: usize, stop: &CancellationToken) -> Transfers {
        let mut connection = Connection::to(&self.nodes[teller % self.nodes.len()]);
        let (mut transfers, mut number) = (Transfers::default(), 0);
        while stop
            .run_until_cancelled(sleep(TELLER_PAUSE))
            .await
            .is_some()
        {
            number += 1;
            let Ok(mut open) = connection.open().await else {
                continue;
            };
            match self
                .commands(teller, number)
                .query_async::<Value>(&mut open)
                .await
            {
                Ok(_) => {
                    transfers.acknowledged += 1;
                    connection.open = Some(open);
                }
                Err(error) => transfers.unknown += u64::from(may_be_applied(&error)),
            }
        }
        transfers
    }

    async fn audit(&self, node: &str, stop: &CancellationToken) -> Vec<i64> {
        let (mut connection, mut sums) = (Connection::to(node), Vec::new());
        let accounts = Vec::from_iter(self.accounts());
        while stop.run_until_cancelled(sleep(AUDIT_PAUSE)).await.is_some() {
            let balances = connection.read(&accounts, sums.len() % 2 == 0).await;
            sums.extend(balances.map(|it| it.iter().sum::<i64>()));
        }
        sums
    }
}

fn may_be_applied(error: &RedisError) -> bool {
    error.is_io_error() || format!("{error:?}").contains("may be applied")
}

impl Books {
    /// Adds violations to the verdict, or the reasons why the transfers prove nothing. Returns a line for the report.
    pub(crate) fn judge(&self, verdict: &mut Verdict) -> String {
        let (sums, wrong) = (
            self.sums.len() as u64,
            self.sums.iter().filter(|sum| **sum != 0).count(),
        );
        if wrong > 0 {
            verdict.broken.push(format!(
                "{wrong} of {sums} reads of all accounts have a wrong total"
            ));
        }
        for (node, counts) in self.counts.iter().enumerate() {
            if let Err(error) = counts {
                verdict.vacuous.push(format!(
                    "the final read of the accounts at node {node} failed: {error}"
                ));
            }
            for (
                count,
                Transfers {
                    acknowledged,
                    unknown,
                },
            ) in counts.iter().flatten().zip(&self.transfers)
            {
                if !(*acknowledged..=acknowledged + unknown).contains(&count.cast_unsigned()) {
                    verdict.broken.push(format!(
                        "node {node} has {count} transfers of a client with {acknowledged} acknowledged and {unknown} unknown ones"
                    ));
                }
            }
        }
        let acknowledged: u64 = self.transfers.iter().map(|it| it.acknowledged).sum();
        let unknown: u64 = self.transfers.iter().map(|it| it.unknown).sum();
        if acknowledged.min(sums) < RESULTS_MIN {
            verdict.vacuous.push(format!(
                "{acknowledged} transfers and {sums} totals, {RESULTS_MIN} of each are required"
            ));
        }
        format!(
            "transfers: {acknowledged} acknowledged, {unknown} unknown; {wrong} of {sums} totals are wrong"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_total_a_lost_transfer_and_a_refused_one_are_violations() {
        for (sum, count, is_violated) in [
            (0, 100, false),
            (0, 102, false),
            (5, 100, true),
            (0, 99, true),
            (0, 103, true),
        ] {
            let books = Books {
                transfers: vec![Transfers {
                    acknowledged: 100,
                    unknown: 2,
                }],
                sums: vec![0, sum],
                counts: vec![Ok(vec![count])],
            };
            let mut verdict = Verdict::default();
            books.judge(&mut verdict);
            assert_eq!(verdict.is_violated(), is_violated, "{sum}, {count}");
        }
    }
}
