//! Planted bugs. Each one breaks one rule, and `suite.rs` has a scenario that detects it.

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Bug {
    /// The correct protocol.
    None,
    /// An executor applies a request although the list has its receipt.
    ReceiptIgnored,
    /// An executor applies a request although its origin has a later receipt.
    LaterReceiptIgnored,
    /// An executor applies a request whose id is not above `since`.
    SinceIgnored,
    /// An executor drops a receipt without raising `since`.
    SinceNotRaised,
    /// An executor answers a duplicate before the accept round.
    ReplyBeforeAccept,
    /// A declined request gets a new id although an earlier attempt may be stored.
    NewIdAfterOpenAttempt,
    /// A prepare round takes the receipts of both lists.
    ListsUnited,
    /// A plain write erases the owner's list.
    SetErasesList,
    /// An owner forgets a list without raising its horizon.
    HorizonNotRaised,
    /// An owner stores a copy of an update's record without taking the empty list.
    StoredCopyKeepsList,
    /// An owner with a newer record confirms a write-back without taking the empty list.
    ConfirmedCopyKeepsList,
    /// An owner serves a record that repair has stored below its promise.
    RepairLeavesNoDoubt,
    /// Handoff copies no list.
    HandoffWithoutList,
    /// An owner with a newer record confirms a version below its promise.
    ConfirmPastPromise,
    /// An owner with a newer record confirms a version below its horizon.
    ConfirmPastHorizon,
    /// An owner with a newer record confirms a version below its list's ballot.
    ConfirmPastList,
    /// After an unknown outcome, the origin's next operation does not wait for the fence.
    FenceNotAwaited,
    /// An origin stores its proposal before a peer has accepted it.
    OwnCopyStoredFirst,
    /// An origin that cannot propose reads no versions.
    NoVersionRead,
    /// An origin restamps a proposal that a peer may have stored.
    StoredWriteRestamped,
    /// The new version of a refused proposal may be below the peer's record.
    RestampIgnoresRefusal,
    /// A resent write counts confirmations from an earlier configuration.
    ResendKeepsConfirmations,
    /// A continuation always applies its write.
    ContinuationUnconditional,
    /// A continuation applies a write whose version is not above `since`.
    ContinuationIgnoresSince,
    /// An origin reports success for each skipped continuation.
    ValidityAssumed,
    /// An owner does not note a plain write from a write-back, hint or repair.
    CopyNotNoted,
    /// An accept leaves no notes.
    AcceptNotNoted,
    /// An owner notes the `plain` of a list, but not those of its receipts.
    ReceiptsNotNoted,
    /// An owner does not note a plain write that handoff stores.
    HandoffRecordNotNoted,
    /// A list that handoff stores leaves no notes.
    HandoffListNotNoted,
    /// An owner takes an empty list without raising `notes_since`.
    EmptyListKeepsNotesSince,
    /// A witness without a note answers although the write is not above its list's `since`.
    WitnessIgnoresSince,
    /// An owner forgets notes without raising `notes_since`.
    NotesSinceNotRaised,
    /// A peer that may have accepted the proposal counts as a witness.
    SilentPeerCounted,
    /// The successor of a witness counts as a witness.
    ReplacedWitnessCounted,
    /// A witness without a note answers before its list has reached the continuation's ballot.
    WitnessAnswersEarly,
    /// A witness waits only for the ballot that first skipped the continuation.
    WitnessAwaitsReceiptBallot,
}
