//! Parameters of the cluster model (a replicated register) that generates histories, and the bugs that tests can add to
//! it.

/// A small random number generator (splitmix64).
pub(in crate::check::tests) struct TestRng(u64);

impl TestRng {
    pub(in crate::check::tests) const fn new(seed: u64) -> Self {
        Self(seed ^ 0x5851_f42d_4c95_7f2d)
    }

    pub(in crate::check::tests) const fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub(in crate::check::tests) const fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    pub(in crate::check::tests) const fn percent(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }
}
/// Parameters of a history.
#[derive(Clone, Copy, Debug)]
pub(in crate::check::tests) struct Plan {
    pub(in crate::check::tests) operations: u64,
    pub(in crate::check::tests) keys: u64,
    /// Percentage of messages that are lost.
    pub(in crate::check::tests) loss: u64,
    /// Percentage of sets with a time to live.
    pub(in crate::check::tests) mortal: u64,
    pub(in crate::check::tests) evictions: u64,
    pub(in crate::check::tests) restarts: u64,
    /// Whether two nodes restart at a time, which loses the data that only they held.
    pub(in crate::check::tests) in_pairs: bool,
    /// Maximum error of recorded times.
    pub(in crate::check::tests) uncertainty_ns: u64,
    /// A bug in the register. The history does not mention it.
    pub(in crate::check::tests) bug: Option<Bug>,
}

/// A bug that the register can have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::check::tests) enum Bug {
    /// A read responds before it has written its value back.
    NoWriteBack,
    /// A write is acknowledged after one node has stored it.
    AcknowledgesEarly,
    /// A node that holds a newer version confirms a write that it rejected.
    NewerIgnored,
    /// A delete removes the record instead of leaving a tombstone.
    NoTombstone,
    /// A record that is delivered late, like a hint, gets a later expiry time.
    LifeBegunAnew,
    /// Expired values are served.
    NeverExpires,
    /// A restarted node counts in quorums before it has copied anything.
    EmptyNodeCounts,
    /// A write is sent although it is reported as failed.
    FailedIsSent,
    /// A request succeeds with too few owners, and its reply is not marked as degraded.
    DegradesSilently,
    /// There are neither hints nor repair.
    NoRepair,
    /// Evicted values leave no version behind.
    EvictsWithoutTrace,
}
