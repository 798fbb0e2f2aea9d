//! `chaos/processes`: changes clusters of local processes under load, and checks that no acknowledged write is lost.
//!
//! ```text
//! arguments ─► mod (one scenario after the other) ─► context (load, faults, read back) ─► verdict ─► report, checks
//!                                                      └─► restarts, outages, scale, split, pause, away, upgrade
//! ```

mod arguments;
mod away;
mod context;
mod digests;
mod outages;
mod pause;
mod restarts;
mod scale;
mod split;
mod upgrade;

use std::path::Path;

use tokio_util::sync::CancellationToken;

pub(crate) use self::{arguments::ProcessArguments, context::Check, restarts::LEAVE_TIME};
use self::{arguments::Scenario, context::ScenarioContext};
use crate::{
    INTERRUPTED, PASSED, SKIPPED, UNREACHABLE, VACUOUS, VIOLATED,
    nodes::{self, network::Namespaces},
    report,
    tries::RetryCounts,
    verdict::{self, Verdict},
};

enum ScenarioOutcome {
    Judged(Box<ScenarioResult>),
    /// The scenario needs a tool or a privilege that is missing.
    Skipped(String),
    /// The scenario stopped with an error.
    Failed(anyhow::Error),
    Interrupted,
}

struct ScenarioResult {
    verdict: Verdict,
    tries: RetryCounts,
    checks: Vec<Check>,
    seconds: f64,
}

impl ScenarioResult {
    fn code(&self) -> u8 {
        if self.checks.iter().all(Check::held) {
            self.verdict.code()
        } else {
            VIOLATED
        }
    }
}

/// Runs the scenarios one after another and returns the exit code.
pub(crate) async fn run(arguments: &ProcessArguments, cancelled: &CancellationToken) -> u8 {
    let mut ended = Vec::new();
    for scenario in arguments.scenarios() {
        if cancelled.is_cancelled() {
            break;
        }
        eprintln!("{}: starting", scenario.name());
        let outcome = one(arguments, scenario, cancelled).await;
        if let ScenarioOutcome::Failed(error) = &outcome {
            eprintln!("{}: {error:#}", scenario.name());
        }
        ended.push((scenario, outcome));
    }
    print!("{}", summary(&ended));
    code(
        &ended,
        arguments.skip_without_privileges,
        cancelled.is_cancelled(),
    )
}

async fn one(
    arguments: &ProcessArguments,
    scenario: Scenario,
    cancelled: &CancellationToken,
) -> ScenarioOutcome {
    if scenario.needs_namespaces()
        && let Some(missing) = Namespaces::missing()
    {
        println!("{}: SKIPPED, {missing}\n", scenario.name());
        return ScenarioOutcome::Skipped(missing);
    }
    let logs = match nodes::log_directory(arguments.logs.as_deref(), &scenario.name()) {
        Ok(logs) => logs,
        Err(error) => return ScenarioOutcome::Failed(error),
    };
    let ended = match play(arguments, scenario, &logs, cancelled).await {
        _ if cancelled.is_cancelled() => ScenarioOutcome::Interrupted,
        Ok(judged) => ScenarioOutcome::Judged(Box::new(judged)),
        Err(error) => ScenarioOutcome::Failed(error),
    };
    let is_well = matches!(&ended, ScenarioOutcome::Judged(judged) if judged.code() == PASSED);
    if arguments.logs.is_none() && (is_well || cancelled.is_cancelled()) {
        nodes::remove_logs(&logs);
    } else {
        eprintln!("{}: the logs are in {}", scenario.name(), logs.display());
    }
    ended
}

async fn play(
    arguments: &ProcessArguments,
    scenario: Scenario,
    logs: &Path,
    cancelled: &CancellationToken,
) -> anyhow::Result<ScenarioResult> {
    let begun = tokio::time::Instant::now();
    let mut context = ScenarioContext::build(arguments, scenario, logs, cancelled)?;
    if scenario.needs_release() {
        upgrade::cast(&mut context.nodes, arguments, scenario)?;
    }
    let played = cancelled.run_until_cancelled(context.play(scenario)).await;
    let redis_results = context.redis_results.take();
    let (history, mut checks) = context.finish()?;
    if let Some(Err(error)) = played
        && !cancelled.is_cancelled()
    {
        checks.push(Check::new(false, format!("{error:#}")));
    }
    let mut verdict = verdict::judge(&history, arguments.min_acked, arguments.min_during);
    let redis_lines = redis_results
        .map(|(books, queues)| [books.judge(&mut verdict), queues.judge(&mut verdict)]);
    let tries = RetryCounts::of(&history);
    if matches!(scenario, Scenario::RollingRestart | Scenario::Scale) && !cancelled.is_cancelled() {
        let left = tries.failed_twice;
        checks.push(Check::new(
            left == 0,
            format!("{left} requests also failed when retried at another node"),
        ));
    }
    let judged = ScenarioResult {
        verdict,
        tries,
        checks,
        seconds: begun.elapsed().as_secs_f64(),
    };
    println!("== {} ==", scenario.name());
    print!("{}", report::render(&history, &judged.verdict));
    print!("{}", rates(&judged.tries));
    for line in redis_lines.iter().flatten() {
        println!("{line}");
    }
    for check in &judged.checks {
        println!("{check}");
    }
    println!();
    Ok(judged)
}

/// Injects the faults or membership changes of a scenario.
async fn change(context: &mut ScenarioContext<'_>, scenario: Scenario) -> anyhow::Result<()> {
    match scenario {
        Scenario::RollingRestart => restarts::rolling(context).await,
        Scenario::Kills => restarts::kills(context).await,
        Scenario::Outages => outages::outages(context).await,
        Scenario::Scale => scale::scale(context).await,
        Scenario::Split => split::split(context, &[vec![0, 1], vec![2, 3, 4]]).await,
        Scenario::EvenSplit => split::split(context, &[vec![0, 1], vec![2, 3]]).await,
        Scenario::Pause => pause::pauses(context).await,
        Scenario::Away => away::away(context, true).await,
        Scenario::AwayOverflow => away::away(context, false).await,
        Scenario::Upgrade => upgrade::rolling(context).await,
        Scenario::UpgradeKills => upgrade::kills(context).await,
    }
}

fn rates(tries: &RetryCounts) -> String {
    let RetryCounts {
        requests,
        failed_first,
        failed_twice,
        retried_after_us,
    } = tries;
    format!(
        "{requests} requests: {:.3} % at the first try ({failed_first} failed), {:.3} % with one retry at another node \
         ({failed_twice} failed), retried within {:.1} ms\n",
        tries.first_try() * 100.0,
        tries.with_retry() * 100.0,
        *retried_after_us as f64 / 1e3
    )
}

fn summary(ended: &[(Scenario, ScenarioOutcome)]) -> String {
    let mut text = "SCENARIO         SECONDS   ACKED  DURING   KEYS  LOST  RESURRECTED  STALE  EVICTED  FIRST TRY  \
                    WITH RETRY  VERDICT\n"
        .to_owned();
    for (scenario, ended) in ended {
        let name = scenario.name();
        let line = match ended {
            ScenarioOutcome::Judged(judged) => row(&name, judged),
            ScenarioOutcome::Skipped(missing) => format!("{name:15}  SKIPPED, {missing}"),
            ScenarioOutcome::Failed(error) => format!("{name:15}  FAILED, {error:#}"),
            ScenarioOutcome::Interrupted => format!("{name:15}  INTERRUPTED"),
        };
        text.push_str(&line);
        text.push('\n');
    }
    text
}

fn row(name: &str, judged: &ScenarioResult) -> String {
    let ScenarioResult {
        verdict,
        tries,
        seconds,
        ..
    } = judged;
    let [lost, resurrected, stale] =
        ["lost", "resurrected", "stale"].map(|kind| verdict.count(kind));
    format!(
        "{name:15}  {seconds:7.1}  {:6}  {:5.1}%  {:5}  {lost:4}  {resurrected:11}  {stale:5}  {:7}  {:8.3}%  \
         {:9.3}%  {}",
        verdict.acked,
        verdict.during_share() * 100.0,
        verdict.keys,
        verdict.evicted,
        tries.first_try() * 100.0,
        tries.with_retry() * 100.0,
        match judged.code() {
            VIOLATED => "VIOLATED",
            PASSED => "passed",
            _ => "INCONCLUSIVE",
        }
    )
}

fn code(ended: &[(Scenario, ScenarioOutcome)], may_skip: bool, is_interrupted: bool) -> u8 {
    if is_interrupted {
        return INTERRUPTED;
    }
    let codes = ended.iter().map(|(_, ended)| match ended {
        ScenarioOutcome::Judged(judged) => judged.code(),
        ScenarioOutcome::Skipped(_) if may_skip => PASSED,
        ScenarioOutcome::Skipped(_) => SKIPPED,
        ScenarioOutcome::Failed(_) => UNREACHABLE,
        ScenarioOutcome::Interrupted => INTERRUPTED,
    });
    // The worst result determines the exit code: a violation, then a scenario that stopped with an error, then an
    // inconclusive run, then a skipped scenario.
    let rank = |code: &u8| match *code {
        PASSED => 0,
        SKIPPED => 1,
        VACUOUS => 2,
        UNREACHABLE => 3,
        _ => 4,
    };
    codes.max_by_key(rank).unwrap_or(VACUOUS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(vacuous: &[&str], held: bool) -> ScenarioOutcome {
        ScenarioOutcome::Judged(Box::new(ScenarioResult {
            verdict: Verdict {
                vacuous: vacuous.iter().map(|why| (*why).to_owned()).collect(),
                ..Verdict::default()
            },
            tries: RetryCounts::default(),
            checks: vec![Check::new(held, "something")],
            seconds: 1.0,
        }))
    }

    fn code_of(ended: Vec<ScenarioOutcome>, may_skip: bool) -> u8 {
        let ended = ended.into_iter().map(|ended| (Scenario::Split, ended));
        code(&ended.collect::<Vec<_>>(), may_skip, false)
    }

    #[test]
    fn the_worst_result_determines_the_exit_code() {
        let skipped = || ScenarioOutcome::Skipped("no root".to_owned());
        assert_eq!(code_of(vec![judged(&[], true)], false), PASSED);
        assert_eq!(code_of(vec![judged(&[], true), skipped()], false), SKIPPED);
        assert_eq!(
            code_of(vec![skipped(), judged(&["few"], true)], false),
            VACUOUS
        );
        let broken = vec![judged(&[], false), judged(&["few"], true), skipped()];
        assert_eq!(code_of(broken, false), VIOLATED);
        assert_eq!(code_of(Vec::new(), false), VACUOUS);
    }

    #[test]
    fn skipped_scenarios_never_count_as_passed() {
        let ended = vec![(
            Scenario::Split,
            ScenarioOutcome::Skipped("no root".to_owned()),
        )];
        assert!(summary(&ended).contains("SKIPPED, no root"));
        assert!(!summary(&ended).contains("passed"));
        assert_eq!(code(&ended, false, false), SKIPPED);
        assert_eq!(code(&ended, true, false), PASSED);
    }
}
