//! Tiers: which values a full store evicts. `shard/eviction.rs` chooses among the values of these tiers.
//!
//! | tier | evicted while |
//! |---|---|
//! | ordinary | the store needs room |
//! | protected | protected values and locks together take more than half of a limit |
//! | lock | locks alone take more than half of a limit, and protected values at most a sixteenth of each |
//! | script | scripts take more than an eighth of a limit |
//!
//! The shares apply to the whole store. Each shard publishes its part of them.

use std::sync::Arc;

use super::{
    Limits,
    totals::{Amount, Gauge},
};
use crate::{
    collections::{Kind, kind_of},
    key::Database,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    value::{Class, Value},
};

/// A larger value with the class of a lock is only protected, because it is probably a cached page. In bytes.
const LOCK_BYTES_MAX: usize = 512;
/// Locks are evicted before protected values fall below the limits divided by this. Otherwise a store that is full of locks
/// would evict each new counter or collection at once.
const PROTECTED_MIN_DIVISOR: usize = 16;
/// Scripts are evicted while they take more than the limits divided by this.
const SCRIPT_DIVISOR: usize = 8;
/// The published amounts fall short of the true ones by at most the limits divided by this.
const ERROR_DIVISOR: usize = 1024;
/// A shard publishes at the latest after this many new values.
const UNPUBLISHED_VALUES_MAX: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Tier {
    Ordinary,
    Protected,
    Lock,
    Script,
}

impl Tier {
    pub(super) const ALL: [Self; 4] = [Self::Ordinary, Self::Protected, Self::Lock, Self::Script];

    #[inline]
    pub(super) fn of(key: &[u8], value: &Value, expires_at: Option<u64>) -> Self {
        match value.class() {
            Class::Ordinary if Database::is_script(key) => Self::Script,
            Class::Ordinary if kind_of(value).is_none() => Self::Ordinary,
            Class::Lock if expires_at.is_some() && value.size() <= LOCK_BYTES_MAX => Self::Lock,
            Class::Ordinary | Class::Protected | Class::Lock => Self::Protected,
        }
    }
}

/// A set of tiers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Tiers(u8);

impl Tiers {
    pub(super) const ORDINARY: Self = Self(1 << Tier::Ordinary as u8);

    const fn with_if(self, tier: Tier, is_included: bool) -> Self {
        Self(self.0 | (is_included as u8) << tier as u8)
    }

    pub(super) const fn has(self, tier: Tier) -> bool {
        self.0 & 1 << tier as u8 != 0
    }

    pub(super) fn iter(self) -> impl Iterator<Item = Tier> {
        Tier::ALL.into_iter().filter(move |it| self.has(*it))
    }
}

/// The tiers that the store may evict at one moment.
#[derive(Clone, Copy)]
pub(super) struct Victims {
    pub(super) tiers: Tiers,
    /// The tiers for a write that would otherwise fail.
    pub(super) last_resort: Tiers,
    /// What the values outside `tiers` count.
    pub(super) exempt: Amount,
}

/// The numbers of evicted values that were not ordinary.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct ProtectedEvictions {
    pub locks: u64,
    pub lists: u64,
    pub streams: u64,
    pub scripts: u64,
    pub others: u64,
}

impl ProtectedEvictions {
    /// The numbers with their labels in metrics.
    pub const fn by_kind(self) -> [(&'static str, u64); 5] {
        [
            ("lock", self.locks),
            ("list", self.lists),
            ("stream", self.streams),
            ("script", self.scripts),
            ("other", self.others),
        ]
    }
}

/// What the tiers take of the whole store. The ordinary tier is not counted.
#[derive(Default)]
pub(super) struct Shares {
    /// A lower bound for each tier.
    published: [Gauge; Tier::ALL.len()],
    /// In the order of the fields of [`ProtectedEvictions`].
    evictions: [AtomicU64; 5],
}

impl Shares {
    /// `allowed` is what values may count now. It is below `limits` while the memory guard has lowered them.
    #[inline]
    pub(super) fn victims(&self, limits: Amount, allowed: Amount) -> Victims {
        let held = |tier: Tier| self.published[tier as usize].get();
        let (protected, locks, scripts) =
            (held(Tier::Protected), held(Tier::Lock), held(Tier::Script));
        // Under a lowered limit, ordinary values keep at least an eighth of the room.
        let scripts_max = allowed.divided_by(SCRIPT_DIVISOR);
        let mut half = limits.divided_by(2);
        half.bytes = half.bytes.min(allowed.bytes - 2 * scripts_max.bytes);
        let has_many_locks = !locks.fits(half);
        let has_few_protected = protected.fits(allowed.divided_by(PROTECTED_MIN_DIVISOR));
        let evicts_locks = has_many_locks && has_few_protected;
        let evicts_protected = !(protected + locks).fits(half) && !evicts_locks;
        let tiers = Tiers::ORDINARY
            .with_if(Tier::Protected, evicts_protected)
            .with_if(Tier::Lock, evicts_locks)
            .with_if(Tier::Script, !scripts.fits(scripts_max));
        let exempt = |tier, amount| {
            if tiers.has(tier) {
                Amount::default()
            } else {
                amount
            }
        };
        Victims {
            tiers,
            last_resort: (tiers.with_if(Tier::Protected, true)).with_if(Tier::Lock, has_many_locks),
            exempt: exempt(Tier::Protected, protected)
                + exempt(Tier::Lock, locks)
                + exempt(Tier::Script, scripts),
        }
    }

    pub(super) fn count_eviction(&self, tier: Tier, value: &Value) {
        let index = match (tier, kind_of(value)) {
            (Tier::Ordinary, _) => return,
            (Tier::Lock, _) => 0,
            (Tier::Protected, Some(Kind::List)) => 1,
            (Tier::Protected, Some(Kind::Stream)) => 2,
            (Tier::Script, _) => 3,
            (Tier::Protected, _) => 4,
        };
        self.evictions[index].fetch_add(1, Relaxed);
    }

    pub(super) fn evictions(&self) -> ProtectedEvictions {
        let [locks, lists, streams, scripts, others] =
            self.evictions.each_ref().map(|it| it.load(Relaxed));
        ProtectedEvictions {
            locks,
            lists,
            streams,
            scripts,
            others,
        }
    }
}

/// A shard's part of the [`Shares`]. It publishes in steps, so that most writes touch no shared counter.
pub(super) struct ShardShares {
    pub(super) shared: Arc<Shares>,
    held: [Amount; Tier::ALL.len()],
    published: [Amount; Tier::ALL.len()],
    /// The sum of `held`.
    pub(super) total: Amount,
    /// The largest difference between `held` and `published`.
    step: Amount,
}

impl ShardShares {
    pub(super) fn new(shared: &Arc<Shares>, limits: &Limits, shards: usize) -> Self {
        let mut step = limits.for_values().divided_by(ERROR_DIVISOR * shards);
        step.entries = step.entries.min(UNPUBLISHED_VALUES_MAX);
        Self {
            shared: Arc::clone(shared),
            held: Default::default(),
            published: Default::default(),
            total: Amount::default(),
            step,
        }
    }

    /// Adds a value that is not ordinary, or takes it out.
    pub(super) fn account(&mut self, tier: Tier, cost: Amount, is_added: bool) {
        let (held, published) = (
            &mut self.held[tier as usize],
            &mut self.published[tier as usize],
        );
        (*held, self.total) = match is_added {
            true => (*held + cost, self.total + cost),
            false => (held.without(cost), self.total.without(cost)),
        };
        if !published.fits(*held) || !held.fits(*published + self.step) {
            let before = std::mem::replace(published, held.without(self.step.divided_by(2)));
            let gauge = &self.shared.published[tier as usize];
            gauge.sub(before.without(*published));
            gauge.add(published.without(before));
        }
    }

    /// What the shard's values outside these tiers count.
    pub(super) fn outside(&self, tiers: Tiers) -> Amount {
        (tiers.iter()).fold(self.total, |rest, it| rest.without(self.held[it as usize]))
    }
}

impl Drop for ShardShares {
    fn drop(&mut self) {
        for (gauge, published) in self.shared.published.iter().zip(self.published) {
            gauge.sub(published);
        }
    }
}
