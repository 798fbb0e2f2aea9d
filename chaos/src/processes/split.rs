//! Partitions the nodes, and reads and writes every slot from each side.
//!
//! The scenario looks up the owners of each slot before the partition. With three owners and quorums of two, exactly
//! one side has a quorum for each slot. The slot must stay writable on that side, and must not be writable on the other
//! side.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use anyhow::{Context as _, bail};
use futures_util::{StreamExt as _, future::join_all, stream};
use shard_cache_client::{Client, ClientOptions};
use tokio::time::{Instant, sleep};

use super::context::{Check, ScenarioContext};
use crate::{
    history::Purpose,
    nodes::{AgreementTimes, name},
    session::Action,
};

/// Write quorum.
const WRITE_QUORUM: usize = 2;
/// Maximum number of generated keys that the scenario looks up, to find one key per side in every slot.
const CANDIDATES_MAX: usize = 20_000;
/// Number of slots that are read and written concurrently on one side.
const PROBERS: usize = 16;
/// Pause between two rounds over all slots.
const ROUND_PAUSE: Duration = Duration::from_secs(2);
/// Time that is reserved for one round of reads and writes on all slots. If less time is left until the partition ends,
/// no further round starts.
const ROUND_TIME: Duration = Duration::from_secs(15);
/// Maximum time from the end of a partition until all nodes see each other again.
const MEMBERS_TIME: Duration = Duration::from_secs(6);
/// Maximum time from the end of a partition until all nodes use the same ring again.
const RING_TIME: Duration = Duration::from_secs(10);
/// Time after the end of a partition at which the scenario stops waiting for the nodes to agree on members and ring.
const PATIENCE: Duration = Duration::from_secs(40);

/// A slot to test, with the number of its owners on each side of the partition. Each side has its own key in the slot,
/// so that no key has concurrent writers.
struct Probe {
    slot: u32,
    owners: Vec<usize>,
    keys: Vec<String>,
}

/// The slots that were readable and writable through one side.
#[derive(Default)]
struct Round {
    read: BTreeSet<u32>,
    written: BTreeSet<u32>,
    slowest: Duration,
}

/// Partitions the nodes into `sides` for the duration given by `--split-for`.
pub(super) async fn split(
    context: &mut ScenarioContext<'_>,
    sides: &[Vec<usize>],
) -> anyhow::Result<()> {
    let shares: Vec<String> = sides.iter().map(|side| side.len().to_string()).collect();
    let fault = format!("split {}", shares.join("|"));
    let probes = find_probes(context, sides).await?;
    let before = probe_once(context, &probes, sides, "before").await;
    if before.iter().any(|side| side.written.len() < probes.len()) {
        bail!("not every slot could be written before the split");
    }
    context.begin(&fault);
    let until = Instant::now() + context.arguments.split_for;
    context.nodes.network()?.cut(sides)?;
    let rounds = probe_rounds(context, &probes, sides, until).await;
    tokio::time::sleep_until(until).await;
    let rings = rings(context).await?;
    let healed = Instant::now();
    context.nodes.network()?.heal()?;
    context.end(&fault);
    context.checks.extend(judge_rounds(&probes, sides, &rounds));
    judge_heal(context, healed, rings).await?;
    context.settled(&fault).await
}

/// Finds, for every slot, one key per side and the number of owners on each side. Runs before the partition.
async fn find_probes(
    context: &ScenarioContext<'_>,
    sides: &[Vec<usize>],
) -> anyhow::Result<Vec<Probe>> {
    let addresses = context.nodes.addresses();
    let client = Client::connect(&addresses[0], ClientOptions::default()).await?;
    let slots = usize::from(super::context::PROBED_SLOTS);
    let indices: BTreeMap<String, usize> = (0..addresses.len())
        .map(|node| (name(node), node))
        .collect();
    let mut found: BTreeMap<u32, Probe> = BTreeMap::new();
    let mut complete = 0;
    for candidate in 0..CANDIDATES_MAX {
        let key = format!("probe-{candidate}");
        let response = client.owners(&key).await?;
        let side = |index: usize| sides.iter().position(|side| side.contains(&index));
        let mut owners = vec![0; sides.len()];
        for owner in &response.owners {
            let member = owner.member.as_ref().context("an owner without a name")?;
            let index = indices.get(&member.name).copied();
            let side = index
                .and_then(side)
                .context("an owner that is not among the nodes")?;
            owners[side] += 1;
        }
        let slot = response.slot;
        let keys = Vec::new();
        let probe = found.entry(slot).or_insert(Probe { slot, owners, keys });
        if probe.keys.len() < sides.len() {
            probe.keys.push(key);
            complete += usize::from(probe.keys.len() == sides.len());
        }
        if complete == slots {
            return Ok(found.into_values().collect());
        }
    }
    bail!("{CANDIDATES_MAX} keys cover only {complete} of {slots} slots")
}

/// Reads and writes all slots through all sides concurrently, round after round.
async fn probe_rounds(
    context: &ScenarioContext<'_>,
    probes: &[Probe],
    sides: &[Vec<usize>],
    until: Instant,
) -> Vec<Vec<Round>> {
    let mut rounds = Vec::new();
    while rounds.is_empty() || Instant::now() + ROUND_TIME < until {
        let name = format!("round {}", rounds.len() + 1);
        let round = probe_once(context, probes, sides, &name).await;
        let counts = round.iter().map(|side| side.written.len().to_string());
        let counts: Vec<String> = counts.collect();
        eprintln!("  {name}: {} slots writable by side", counts.join(" and "));
        rounds.push(round);
        sleep(ROUND_PAUSE).await;
    }
    rounds
}

/// For every slot and every side, reads the side's key in this slot through a node of that side, and then writes a new
/// value.
async fn probe_once(
    context: &ScenarioContext<'_>,
    probes: &[Probe],
    sides: &[Vec<usize>],
    name: &str,
) -> Vec<Round> {
    let session = &context.session.for_purpose(Purpose::Probe);
    let probe_side = async |(side, nodes): (usize, &Vec<usize>)| {
        let seen = Mutex::new(Round::default());
        let probe_slot = async |(round, probe): (usize, &Probe)| {
            let (node, key) = (nodes[round % nodes.len()], &probe.keys[side]);
            let value = format!("{key} {name}");
            for action in [Action::Get, Action::Set(&value, None)] {
                let begun = Instant::now();
                if session.attempt(node, key, action, 1).await.is_ok() {
                    let mut seen = seen.lock().unwrap_or_else(PoisonError::into_inner);
                    let slots = match action {
                        Action::Get => &mut seen.read,
                        Action::Set(..) | Action::Delete => &mut seen.written,
                    };
                    slots.insert(probe.slot);
                    seen.slowest = seen.slowest.max(begun.elapsed());
                }
            }
        };
        let slots = stream::iter(probes.iter().enumerate());
        slots.for_each_concurrent(PROBERS, probe_slot).await;
        seen.into_inner().unwrap_or_else(PoisonError::into_inner)
    };
    join_all(sides.iter().enumerate().map(probe_side)).await
}

/// Checks that every slot was writable on the side with its quorum, and only there.
fn judge_rounds(probes: &[Probe], sides: &[Vec<usize>], rounds: &[Vec<Round>]) -> Vec<Check> {
    let sides_judged = sides.iter().enumerate();
    let mut checks: Vec<Check> = sides_judged
        .map(|(side, nodes)| judge_side(probes, side, nodes.len(), rounds))
        .collect();
    let mut sides_of: BTreeMap<u32, BTreeSet<usize>> = BTreeMap::new();
    for round in rounds {
        for (side, seen) in round.iter().enumerate() {
            for slot in &seen.written {
                sides_of.entry(*slot).or_default().insert(side);
            }
        }
    }
    let twice = sides_of.values().filter(|sides| sides.len() > 1).count();
    let once = sides_of.len() - twice;
    checks.push(Check::new(
        twice == 0 && once > 0,
        format!(
            "{twice} of {} slots were writable on two sides during the split, {once} on one",
            probes.len()
        ),
    ));
    checks
}

fn judge_side(probes: &[Probe], side: usize, nodes: usize, rounds: &[Vec<Round>]) -> Check {
    let expected: BTreeSet<u32> = probes
        .iter()
        .filter(|probe| probe.owners[side] >= WRITE_QUORUM)
        .map(|probe| probe.slot)
        .collect();
    let least = |of: fn(&Round) -> &BTreeSet<u32>| {
        let seen = rounds
            .iter()
            .map(|round| expected.intersection(of(&round[side])).count());
        seen.min().unwrap_or_default()
    };
    let (written, read) = (least(|seen| &seen.written), least(|seen| &seen.read));
    let slowest = rounds.iter().map(|round| round[side].slowest).max();
    let all = expected.len();
    let what = format!(
        "side with {nodes} nodes: of {all} slots with a quorum there, {written} were writable and {read} readable in \
         each of {} rounds at the first try (slowest {:.0} ms)",
        rounds.len(),
        slowest.unwrap_or_default().as_secs_f64() * 1e3
    );
    Check::new(written == all && read == all && all > 0, what)
}

/// Number of different rings that the nodes use.
async fn rings(context: &ScenarioContext<'_>) -> anyhow::Result<usize> {
    let samples = context.nodes.samples().await?;
    let rings: BTreeSet<&str> = samples
        .iter()
        .map(|sample| &*sample.health.ring_hash)
        .collect();
    Ok(rings.len())
}

/// Polls members and rings until all nodes agree, and checks how long that took after the end of the partition.
async fn judge_heal(
    context: &mut ScenarioContext<'_>,
    healed: Instant,
    rings: usize,
) -> anyhow::Result<()> {
    let AgreementTimes { members, ring } = context.nodes.agreement(healed, PATIENCE).await?;
    context.check(
        members <= MEMBERS_TIME,
        format!(
            "all nodes saw each other {members:.2?} after the split (at most {MEMBERS_TIME:?})"
        ),
    );
    context.check(
        ring <= RING_TIME,
        format!(
            "all nodes used the same ring {ring:.2?} after the split (at most {RING_TIME:?}); {rings} rings at \
             its end"
        ),
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Slot 1 has its quorum on side 0, slots 2 and 3 on side 1.
    fn probes() -> Vec<Probe> {
        let probe = |slot, owners: [usize; 2]| Probe {
            slot,
            owners: owners.to_vec(),
            keys: Vec::new(),
        };
        vec![probe(1, [2, 1]), probe(2, [0, 3]), probe(3, [1, 2])]
    }

    fn round(written: [&[u32]; 2], read: [&[u32]; 2]) -> Vec<Round> {
        let side = |(written, read): (&[u32], &[u32])| Round {
            written: written.iter().copied().collect(),
            read: read.iter().copied().collect(),
            slowest: Duration::ZERO,
        };
        written.into_iter().zip(read).map(side).collect()
    }

    fn held(rounds: &[Vec<Round>]) -> Vec<bool> {
        let sides = [vec![0, 1], vec![2, 3, 4]];
        let checks = judge_rounds(&probes(), &sides, rounds);
        checks.iter().map(Check::held).collect()
    }

    #[test]
    fn slots_are_writable_only_on_the_side_with_their_quorum() {
        let well = || round([&[1], &[2, 3]], [&[1], &[2, 3]]);
        assert_eq!(held(&[well(), well()]), [true, true, true]);
        let unwritable = round([&[1], &[2]], [&[1], &[2, 3]]);
        assert_eq!(held(&[well(), unwritable]), [true, false, true]);
        let unreadable = round([&[1], &[2, 3]], [&[], &[2, 3]]);
        assert_eq!(held(&[unreadable, well()]), [false, true, true]);
        // A slot also counts as writable on both sides if the writes succeeded in different rounds.
        let moved = round([&[1, 2], &[3]], [&[1], &[2, 3]]);
        assert_eq!(held(&[well(), moved]), [true, false, false]);
        assert_eq!(held(&[]), [false, false, false]);
    }
}
