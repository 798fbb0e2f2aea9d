//! Job queues and conditional writes over the Redis protocol, in addition to the ordinary load.
//!
//! In each step, a *worker* pushes a new job to a shared list, pops a job from another list, and tries to *claim* the
//! key of this step with `SET NX`. Each acknowledged job must leave its list exactly once. Each key must have one winner.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use redis::{RedisResult, cmd};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::{
    bank::{Attempt, Connection},
    verdict::Verdict,
};

const LISTS: usize = 3;
const PAUSE: Duration = Duration::from_millis(50);
/// A worker skips the pop in one of this many steps, so that the lists grow.
const STEPS_PER_SKIPPED_POP: usize = 8;
/// With fewer popped jobs or fewer successful claims, a run is inconclusive.
const RESULTS_MIN: usize = 100;

/// The results of one step of a worker.
#[derive(Debug)]
struct Step {
    /// The value that the worker pushes and claims with. No other step has it.
    job: String,
    push: Attempt<u64>,
    pop: Attempt<Option<String>>,
    /// Whether the key was absent.
    claim: Attempt<bool>,
}

/// The keys at one node after the run.
#[derive(Debug)]
struct Contents {
    /// The jobs of all lists.
    queued: Vec<String>,
    /// The value of the key of each step.
    winners: Vec<Option<String>>,
}

/// What the workers have seen, and what the nodes have after the run.
#[derive(Debug)]
pub(crate) struct QueueResults {
    /// The steps of each worker.
    workers: Vec<Vec<Step>>,
    nodes: Vec<RedisResult<Contents>>,
}

/// The lists and claims of one run.
pub(crate) struct Queues<'a> {
    pub(crate) nodes: &'a [String],
    /// The start of all keys.
    pub(crate) run: &'a str,
}

impl Queues<'_> {
    /// Runs a worker at each node until `stop` is cancelled, and then reads all keys at each node.
    pub(crate) async fn run(&self, stop: &CancellationToken) -> QueueResults {
        let workers = join_all((0..self.nodes.len()).map(|node| self.work(node, stop))).await;
        let steps = workers.iter().map(Vec::len).max().unwrap_or(0);
        let nodes = join_all(self.nodes.iter().map(|node| self.read(node, steps))).await;
        QueueResults { workers, nodes }
    }

    fn list(&self, number: usize) -> String {
        format!("{}-list-{}", self.run, number % LISTS)
    }

    fn claim(&self, step: usize) -> String {
        format!("{}-claim-{step}", self.run)
    }

    async fn work(&self, node: usize, stop: &CancellationToken) -> Vec<Step> {
        let (mut connection, mut steps) = (Connection::to(&self.nodes[node]), Vec::new());
        while stop.run_until_cancelled(sleep(PAUSE)).await.is_some() {
            let step = steps.len();
            let job = format!("{node}-{step}");
            let push = connection
                .attempt(cmd("RPUSH").arg(self.list(step)).arg(&job))
                .await;
            let pop = if step % STEPS_PER_SKIPPED_POP == 0 {
                Attempt::NotApplied
            } else {
                connection
                    .attempt(cmd("LPOP").arg(self.list(step + 1)))
                    .await
            };
            let claim = connection
                .attempt(cmd("SET").arg(self.claim(step)).arg(&job).arg("NX"))
                .await;
            steps.push(Step {
                job,
                push,
                pop,
                claim,
            });
        }
        steps
    }

    async fn read(&self, node: &str, steps: usize) -> RedisResult<Contents> {
        let mut open = Connection::to(node).open().await?;
        let (mut queued, mut winners) = (Vec::new(), Vec::new());
        for list in (0..LISTS).map(|number| self.list(number)) {
            let mut range = cmd("LRANGE");
            range.arg(list).arg(0).arg(-1);
            queued.extend(range.query_async::<Vec<String>>(&mut open).await?);
        }
        let keys = Vec::from_iter((0..steps).map(|step| self.claim(step)));
        for some in keys.chunks(100) {
            let values: Vec<Option<String>> = cmd("MGET").arg(some).query_async(&mut open).await?;
            winners.extend(values);
        }
        Ok(Contents { queued, winners })
    }
}

impl QueueResults {
    /// Adds violations to the verdict, or the reasons why the results prove nothing. Returns a line for the report.
    pub(crate) fn judge(&self, verdict: &mut Verdict) -> String {
        for (node, contents) in self.nodes.iter().enumerate() {
            match contents {
                Ok(contents) => {
                    let wrong_jobs = self.wrong_jobs(&contents.queued).into_iter();
                    let wrong = wrong_jobs.chain(self.wrong_claims(&contents.winners));
                    let broken = wrong.map(|what| format!("node {node}: {what}"));
                    verdict.broken.extend(broken);
                }
                Err(error) => verdict.vacuous.push(format!(
                    "the final read of the lists and claims at node {node} failed: {error}"
                )),
            }
        }
        let (popped, unknown) = (self.popped().count(), self.unknown_pops());
        let is_won = |step: &&Step| step.claim == Attempt::Acknowledged(true);
        let won = self.steps().filter(is_won).count();
        if popped.min(won) < RESULTS_MIN {
            verdict.vacuous.push(format!(
                "{popped} popped jobs and {won} successful claims, {RESULTS_MIN} of each are required"
            ));
        }
        format!("queues: {popped} jobs popped, {unknown} pops unknown; {won} successful claims")
    }

    fn steps(&self) -> impl Iterator<Item = &Step> {
        self.workers.iter().flatten()
    }

    fn popped(&self) -> impl Iterator<Item = &String> {
        self.steps().filter_map(|step| match &step.pop {
            Attempt::Acknowledged(job) => job.as_ref(),
            Attempt::NotApplied | Attempt::Unknown => None,
        })
    }

    fn unknown_pops(&self) -> usize {
        let pops = self.steps().map(|step| &step.pop);
        pops.filter(|pop| **pop == Attempt::Unknown).count()
    }

    /// Describes the jobs that are doubled, lost, or present without a push.
    fn wrong_jobs(&self, queued: &[String]) -> Vec<String> {
        let mut found = BTreeMap::<&String, usize>::new();
        for job in self.popped().chain(queued) {
            *found.entry(job).or_default() += 1;
        }
        let (mut wrong, mut missing) = (Vec::new(), BTreeSet::new());
        for Step { job, push, .. } in self.steps() {
            match (found.remove(job).unwrap_or(0), push) {
                (0, Attempt::Acknowledged(_)) => _ = missing.insert(job),
                (0, _) | (1, Attempt::Acknowledged(_) | Attempt::Unknown) => {}
                (1, Attempt::NotApplied) => wrong.push(format!("the refused job {job} exists")),
                (count, _) => wrong.push(format!("the job {job} exists {count} times")),
            }
        }
        let invented = found.keys();
        wrong.extend(invented.map(|job| format!("no worker has pushed the job {job}")));
        // Each pop with an unknown outcome may have taken one job.
        let unknown = self.unknown_pops();
        if missing.len() > unknown {
            wrong.push(format!(
                "the jobs {missing:?} are missing after {unknown} pops with an unknown outcome"
            ));
        }
        wrong
    }

    /// Describes the claims whose replies contradict the final value of their key.
    fn wrong_claims(&self, winners: &[Option<String>]) -> Vec<String> {
        let claims = self.workers.iter().flat_map(|it| it.iter().zip(winners));
        let wrong = claims.filter(|(step, winner)| {
            let has_won = winner.as_ref() == Some(&step.job);
            match step.claim {
                Attempt::Acknowledged(true) => !has_won,
                // A claim that is executed twice finds its own value.
                Attempt::Acknowledged(false) => has_won || winner.is_none(),
                Attempt::NotApplied => has_won,
                Attempt::Unknown => false,
            }
        });
        let describe = |(Step { job, claim, .. }, winner): (&Step, &Option<String>)| {
            format!("the claim {job} is {claim:?}, but its key has {winner:?}")
        };
        wrong.map(describe).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{Attempt::*, *};

    fn is_violated(step: Step, queued: &[&str], winner: Option<&str>) -> bool {
        let results = QueueResults {
            workers: vec![vec![step]],
            nodes: vec![Ok(Contents {
                queued: queued.iter().map(|job| (*job).to_owned()).collect(),
                winners: vec![winner.map(str::to_owned)],
            })],
        };
        let mut verdict = Verdict::default();
        results.judge(&mut verdict);
        verdict.is_violated()
    }

    fn step(push: Attempt<u64>, pop: Attempt<Option<String>>, claim: Attempt<bool>) -> Step {
        Step {
            job: "own".to_owned(),
            push,
            pop,
            claim,
        }
    }

    #[test]
    fn lost_doubled_refused_and_invented_jobs_are_violations() {
        let popped = || Acknowledged(Some("own".to_owned()));
        for (push, pop, queued, expected) in [
            (Acknowledged(1), popped(), &[][..], false),
            (Acknowledged(1), NotApplied, &["own"], false),
            (Acknowledged(1), Unknown, &[], false),
            (Unknown, NotApplied, &[], false),
            (Acknowledged(1), Acknowledged(None), &[], true),
            (Acknowledged(1), popped(), &["own"], true),
            (Unknown, NotApplied, &["own", "own"], true),
            (NotApplied, popped(), &[], true),
            (NotApplied, NotApplied, &["other"], true),
        ] {
            let step = step(push, pop, Unknown);
            let case = format!("{step:?}, {queued:?}");
            assert_eq!(is_violated(step, queued, None), expected, "{case}");
        }
    }

    #[test]
    fn the_reply_to_a_claim_must_match_the_final_value() {
        for (claim, winner, expected) in [
            (Acknowledged(true), Some("own"), false),
            (Acknowledged(false), Some("other"), false),
            (Unknown, Some("own"), false),
            (NotApplied, None, false),
            (Acknowledged(true), Some("other"), true),
            (Acknowledged(true), None, true),
            (Acknowledged(false), Some("own"), true),
            (Acknowledged(false), None, true),
            (NotApplied, Some("own"), true),
        ] {
            let step = step(NotApplied, NotApplied, claim);
            let case = format!("{step:?}, {winner:?}");
            assert_eq!(is_violated(step, &[], winner), expected, "{case}");
        }
    }
}
