//! Planted bugs. Each one breaks one rule of local reads, and a scenario in `suite` must detect it.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Bug {
    None,

    // Permits, in the model `timing`.
    /// The reader counts a permit's time from the reply instead of the request.
    TimedFromReply,
    /// The grantor keeps a permit no longer than the reader does.
    NoMargin,
    /// The reader's clock stops. This breaks an assumption instead of a rule.
    ClockStops,
    /// The grantor keeps the term number after the permit has expired.
    LateRenewalContinues,
    /// The reader does not reset if the term number differs.
    TermNotCompared,
    /// The reader does not reset after it has forgotten its permit.
    ForgottenTermContinues,
    /// A restarted grantor answers before its earlier permits have expired.
    RestartAnswersAtOnce,
    /// A coordinator does not wait until a revoked permit has expired.
    RevocationNotAwaited,
    /// The grantor renews a revoked permit.
    RenewsAfterRevocation,

    // Stable versions and clean records, in the model `register`.
    /// A reader needs no grantor.
    ReadsWithoutPermit,
    /// A reader needs one grantor less than the rule demands.
    TooFewGrantors,
    /// A write or write-back does not wait for readers.
    WriteSkipsReaders,
    /// A quorum read without a write-back does not wait for readers.
    ReadSkipsReaders,
    /// A coordinator waits only for the readers that one answer names.
    OneAnswerNames,
    /// A coordinator revokes a reader's permit at only one of the grantors that name it.
    OneGrantorRevoked,
    /// A reader that refuses a write counts as informed.
    RefusalClears,
    /// A coordinator invalidates a reader before a quorum has the version.
    InvalidatesBeforeQuorum,
    /// A coordinator of an older release informs no readers.
    OldCoordinator,
    /// A new record inherits the clean bit.
    StoreKeepsBit,
    /// Each stored record is clean.
    StoredIsClean,
    /// A coordinator reports a version as stable before it has informed all readers.
    CleanOnQuorum,
    /// A new term keeps the clean bits.
    NoResetAtNewTerm,
    /// A reader does not compare the version of a `Stable` report with the slot's stamp.
    StampNotCompared,
    /// A reader does not compare the stamp from before its own read with the slot's stamp.
    ReadStampNotCompared,
    /// A reader stamps a reset without observing the grantor's clock.
    GrantorClockNotObserved,
    /// A reader stamps an invalidation without observing the sender's clock.
    SenderClockNotObserved,
    /// A quorum read accepts a version without observing it, so its `Invalidate` carries a lower clock.
    ResultNotObserved,
    /// An `Invalidate` keeps the slot's stamp.
    InvalidationKeepsStamp,
    /// A reader takes the stamp of a reset before it locks the slot, and overwrites the stamp of a later `Invalidate`.
    ResetLowersStamp,
    /// A reader's own read needs no answers from its grantors.
    GrantorNotAsked,
    /// A grantor's answer with a newer version confirms a reader's own read.
    NewerAnswerCounts,
    /// A reader makes its record clean although it has another version.
    VersionNotCompared,
    /// A grantor leaves a configuration while its permits run.
    MovesWithPermits,
    /// A reader keeps its permits and clean bits in a new configuration.
    MoveKeepsBits,

    // Transactions, in the model `commit`.
    /// A transaction does not wait for readers when it locks a key.
    LockSkipsReaders,
    /// A transaction does not wait for readers when it confirms a key that it only reads.
    ConfirmSkipsReaders,
    /// A reader reads a locked key locally.
    LocalReadIgnoresLock,
    /// A local read of two keys does not check them at one instant.
    KeysReadInTurn,
    /// A proposal does not wait for the reader.
    ProposalSkipsReader,
    /// A proposal invalidates a reader that has not accepted it.
    ProposalInvalidates,
    /// A proposal revokes a reader that has not accepted it.
    ProposalRevokes,
    /// The coordinator of a proposal checks its own copies before the reader has accepted.
    OwnCheckBeforeReader,
}
