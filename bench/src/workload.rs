//! Chooses the requests: reads and writes in the plan's ratio, with uniform or Zipf-distributed keys.

use std::{iter::StepBy, ops::Range, rc::Rc};

use shard_cache_client::Ring;

use crate::{
    operation::{Kind, Operation},
    plan::{Distribution, Plan, SizeRange},
    value::{Keys, Random},
};

/// Retry budget while keys are *loaded*: written once before the measurement. A worker (one connection) may retry this
/// many times per key on average.
const LOAD_RETRIES: u64 = 10;
/// Maximum number of keys to try when looking for a key whose first owner is a given node. The limit ends the search if
/// there is no such key.
const TRIES_MAX: u32 = 10_000;
/// A write's sequence number has a counter in this many low bits. The higher bits identify the worker and the stage of
/// the run (loading keys or measuring).
const COUNTER_BITS: u32 = 44;

/// The requests of one worker. The same plan and worker index always produce the same requests.
#[derive(Debug)]
pub(crate) struct Workload {
    source: Source,
    sizes: SizeRange,
    random: Random,
    sequence: u64,
}

#[derive(Debug)]
enum Source {
    /// Writes each key of the worker once.
    Load {
        keys: StepBy<Range<u64>>,
        /// Keys whose write failed.
        retries: Vec<u64>,
        retries_left: u64,
    },
    /// An endless sequence of the plan's reads and writes.
    Mix {
        reads: f64,
        keys: Chooser,
        share: Option<NodeKeys>,
    },
}

/// The keys of which a given node is the first (highest-ranked) owner.
#[derive(Clone, Debug)]
pub(crate) struct NodeKeys {
    ring: Rc<Ring>,
    node_id: u64,
    keys: Keys,
}

impl NodeKeys {
    pub(crate) const fn new(ring: Rc<Ring>, node_id: u64, keys: Keys) -> Self {
        Self {
            ring,
            node_id,
            keys,
        }
    }

    /// Whether the node is the first owner of any key with a number below `keys`. Tries at most `TRIES_MAX` keys.
    pub(crate) fn is_of_any(&mut self, keys: u64) -> bool {
        (0..keys.min(TRIES_MAX.into())).any(|key| self.contains(key))
    }

    fn contains(&mut self, key: u64) -> bool {
        let mut owners = self.ring.owners(self.keys.key(key));
        owners
            .next()
            .is_some_and(|owner| owner.node_id == self.node_id)
    }
}

impl Workload {
    /// Writes this worker's part of all keys.
    pub(crate) fn load(plan: &Plan, worker: usize) -> Self {
        let source = Source::Load {
            keys: (worker as u64..plan.keys).step_by(plan.connections),
            retries: Vec::new(),
            retries_left: LOAD_RETRIES * (plan.keys / plan.connections as u64 + 1),
        };
        Self::new(plan, worker, source, 0)
    }

    /// The plan's mix of reads and writes, on all keys or on those of one node.
    pub(crate) fn mix(plan: &Plan, worker: usize, share: Option<NodeKeys>) -> Self {
        let source = Source::Mix {
            reads: plan.mix.reads(),
            keys: Chooser::new(plan.keys, plan.distribution),
            share,
        };
        Self::new(plan, worker, source, 1)
    }

    fn new(plan: &Plan, worker: usize, source: Source, phase: u64) -> Self {
        let worker = worker as u64;
        Self {
            source,
            sizes: plan.value_size,
            random: Random::new(plan.seed ^ Random::new((worker << 1) | phase).next()),
            sequence: ((worker << 1) | phase) << COUNTER_BITS,
        }
    }

    /// The next request. `None` if the workload loads keys and has no key left to write. A mix never ends.
    pub(crate) fn next(&mut self) -> Option<Operation> {
        let kind = self.next_kind();
        let key = match &mut self.source {
            Source::Load { keys, retries, .. } => retries.pop().or_else(|| keys.next())?,
            Source::Mix { keys, share, .. } => {
                let mut key = keys.choose(&mut self.random);
                if let Some(share) = share {
                    let mut tries = 1;
                    while !share.contains(key) && tries < TRIES_MAX {
                        key = keys.choose(&mut self.random);
                        tries += 1;
                    }
                }
                key
            }
        };
        let value_bytes = match kind {
            Kind::Read => 0,
            Kind::Write => {
                self.sequence += 1;
                self.size()
            }
        };
        Some(Operation {
            kind,
            key,
            sequence: self.sequence,
            value_bytes,
        })
    }

    /// Draws only the kind of the next request.
    pub(crate) fn next_kind(&mut self) -> Kind {
        match self.source {
            Source::Mix { reads, .. }
                if reads >= 1.0 || (reads > 0.0 && self.random.fraction() < reads) =>
            {
                Kind::Read
            }
            Source::Mix { .. } | Source::Load { .. } => Kind::Write,
        }
    }

    /// Schedules a retry of a request that was not acknowledged, and returns whether it did. Only the writes that load
    /// the keys are retried, and only while retries are left.
    pub(crate) fn retry(&mut self, operation: &Operation) -> bool {
        match &mut self.source {
            Source::Load {
                retries,
                retries_left,
                ..
            } if *retries_left > 0 => {
                *retries_left -= 1;
                retries.push(operation.key);
                true
            }
            Source::Load { .. } | Source::Mix { .. } => false,
        }
    }

    fn size(&mut self) -> u32 {
        let SizeRange { least, most } = self.sizes;
        if least == most {
            return least;
        }
        least + self.random.below(u64::from(most - least) + 1) as u32
    }
}

#[derive(Debug)]
enum Chooser {
    Uniform { keys: u64 },
    Zipf(Zipf),
}

impl Chooser {
    fn new(keys: u64, distribution: Distribution) -> Self {
        match distribution {
            Distribution::Uniform => Self::Uniform { keys },
            Distribution::Zipf { exponent } => Self::Zipf(Zipf::new(keys, exponent)),
        }
    }

    fn choose(&mut self, random: &mut Random) -> u64 {
        match self {
            Self::Uniform { keys } => random.below(*keys),
            Self::Zipf(zipf) => zipf.choose(random),
        }
    }
}

/// Chooses key number `k` (from 0) with a probability proportional to `1 / (k + 1)^exponent`, by rejection-inversion
/// (W. Hörmann and G. Derflinger, 1996). Takes constant time and no table for any number of keys.
#[derive(Debug)]
struct Zipf {
    exponent: f64,
    keys: f64,
    /// Integral of the hat function (the continuous envelope of the distribution) at both ends of the range.
    from: f64,
    to: f64,
    /// A continuous sample is rounded to a rank (`k + 1`). If it is at most this far below the rank, it is accepted
    /// without computing the integral.
    near: f64,
}

impl Zipf {
    fn new(keys: u64, exponent: f64) -> Self {
        let keys = keys as f64;
        let mut zipf = Self {
            exponent,
            keys,
            from: 0.0,
            to: 0.0,
            near: 0.0,
        };
        zipf.from = zipf.integral(1.5) - 1.0;
        zipf.to = zipf.integral(keys + 0.5);
        zipf.near = 2.0 - zipf.inverse(zipf.integral(2.5) - zipf.weight(2.0));
        zipf
    }

    fn choose(&self, random: &mut Random) -> u64 {
        loop {
            let area = self.to + random.fraction() * (self.from - self.to);
            let x = self.inverse(area);
            let rank = x.round().clamp(1.0, self.keys);
            let accepted =
                rank - x <= self.near || area >= self.integral(rank + 0.5) - self.weight(rank);
            if accepted {
                return rank as u64 - 1;
            }
        }
    }

    fn weight(&self, x: f64) -> f64 {
        (-self.exponent * x.ln()).exp()
    }

    /// An antiderivative of the weight.
    fn integral(&self, x: f64) -> f64 {
        let log = x.ln();
        let flat = 1.0 - self.exponent;
        if (flat * log).abs() < 1e-8 {
            log
        } else {
            (flat * log).exp_m1() / flat
        }
    }

    fn inverse(&self, area: f64) -> f64 {
        let flat = 1.0 - self.exponent;
        let scaled = (flat * area).max(-1.0);
        if scaled.abs() < 1e-8 {
            area.exp()
        } else {
            (scaled.ln_1p() / flat).exp()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::plan::Mix;

    #[test]
    fn zipf_chooses_keys_with_the_expected_frequencies() {
        for exponent in [0.5, 0.99, 1.0, 1.3] {
            let keys = 100;
            let zipf = Zipf::new(keys, exponent);
            let mut random = Random::new(42);
            let mut seen = vec![0_u32; keys as usize];
            let draws = 200_000;
            for _ in 0..draws {
                seen[zipf.choose(&mut random) as usize] += 1;
            }
            let weight = |key: u64| ((key + 1) as f64).powf(-exponent);
            let sum: f64 = (0..keys).map(weight).sum();
            for key in [0, 1, 2, 9, 50, 99] {
                let expected = weight(key) / sum * f64::from(draws);
                let found = f64::from(seen[key as usize]);
                let spread = 5.0 * expected.sqrt() + 1.0;
                assert!(
                    (found - expected).abs() < spread,
                    "exponent {exponent}, key {key}: {found}, {expected} expected"
                );
            }
        }
    }

    #[test]
    fn zipf_of_one_key_is_that_key() {
        let zipf = Zipf::new(1, 0.99);
        let mut random = Random::new(1);
        assert!((0..100).all(|_| zipf.choose(&mut random) == 0));
    }

    #[test]
    fn all_lanes_together_load_each_key_once() {
        let plan = Plan {
            keys: 1000,
            connections: 3,
            ..Plan::default()
        };
        let mut keys = BTreeSet::new();
        let mut sequences = BTreeSet::new();
        for worker in 0..3 {
            let mut load = Workload::load(&plan, worker);
            while let Some(operation) = load.next() {
                assert_eq!(operation.kind, Kind::Write);
                assert!(keys.insert(operation.key) && sequences.insert(operation.sequence));
            }
        }
        assert_eq!(keys, (0..1000).collect());
    }

    #[test]
    fn a_mix_is_the_same_for_the_same_seed_and_has_its_share_of_reads() {
        let plan = Plan {
            mix: Mix::Mixed { reads: 0.9 },
            value_size: SizeRange {
                least: 10,
                most: 20,
            },
            ..Plan::default()
        };
        let draw = |plan: &Plan| {
            let mut mix = Workload::mix(plan, 0, None);
            (0..10_000).filter_map(|_| mix.next()).collect::<Vec<_>>()
        };
        let drawn = draw(&plan);
        assert_eq!(drawn, draw(&plan));
        let other = Plan { seed: 2, ..plan };
        assert_ne!(drawn, draw(&other));
        let reads = drawn.iter().filter(|one| one.kind == Kind::Read).count();
        assert!((8850..9150).contains(&reads), "{reads}");
        let sizes: BTreeSet<_> = drawn
            .iter()
            .filter(|one| one.kind == Kind::Write)
            .map(|one| one.value_bytes)
            .collect();
        assert_eq!(sizes, (10..=20).collect());
    }
}
