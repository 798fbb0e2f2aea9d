//! The interface by which the node executes operator commands, and its errors.

use std::{net::SocketAddr, time::Duration};

use futures_core::Stream;
use futures_util::stream;
use shard_cache_proto::cluster::{
    AcceptLossesResponse, DiagnosticsResponse, DiscardRingResponse, DrainProgress,
    DropHintsRequest, DropHintsResponse, ForgetRequest, ForgetResponse, ListHintsResponse,
    ReloadResponse, SafeToStopResponse, SetLogLevelResponse,
};
use tokio::sync::watch;
use tonic::{Code, Status};

use super::status::ApiError;
use crate::{
    clock::BoxFuture,
    security::{Access, Denied},
    telemetry::logs::LogsError,
};

/// Operator commands. The node implements them.
pub trait AdminActions: Send + Sync + 'static {
    /// Whether the node can stop without losing acknowledged writes, and if not, the reasons. Gathers the reports of
    /// all members within a bounded time. If `nodes` has names or ids, checks these members together instead.
    fn safe_to_stop(&self, nodes: Vec<String>) -> BoxFuture<SafeToStopResponse>;

    /// Starts a graceful shutdown, unless one is in progress. Returns its progress. The last value has `done` set.
    fn drain(&self) -> watch::Receiver<DrainProgress>;

    /// Starts the graceful shutdown of any member, for the console. `node` is its name or id.
    fn drain_member(&self, node: &str) -> BoxFuture<Result<(), AdminError>>;

    /// Files for a bug report. Takes a CPU profile of this duration first, unless it is zero.
    fn diagnostics(&self, cpu_profile: Duration) -> BoxFuture<DiagnosticsResponse>;

    /// Removes members permanently and informs the other members, within a bounded time.
    fn forget(&self, request: ForgetRequest) -> BoxFuture<Result<ForgetResponse, AdminError>>;

    /// Deletes the keys of this node's ring, whose id is `ring`. Its nodes join the other ring that they are in contact with.
    fn discard_ring(&self, ring: &str) -> BoxFuture<Result<DiscardRingResponse, AdminError>>;

    /// Accepts that slots (parts of the key space) have lost acknowledged writes, so that they serve requests again,
    /// without the lost data. Needed only with `cluster.on_loss: manual`. Informs the other members.
    fn accept_losses(&self) -> BoxFuture<AcceptLossesResponse>;

    /// The number and age of the *hints* for each member: writes that this node keeps for members that missed them.
    fn list_hints(&self) -> ListHintsResponse;

    /// Drops the pending hints for one member or for all.
    fn drop_hints(&self, target: HintTarget) -> Result<DropHintsResponse, AdminError>;

    /// Reads the configuration again and applies the settings that can change at run time.
    fn reload(&self) -> Result<ReloadResponse, AdminError>;

    /// Sets the log level. `level` is a level or a list of filter directives.
    fn set_log_level(&self, level: &str) -> Result<SetLogLevelResponse, AdminError>;
}

/// The member whose pending hints are dropped.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum HintTarget {
    /// Name or id of a member.
    Node(String),
    All,
}

impl TryFrom<DropHintsRequest> for HintTarget {
    type Error = AdminError;

    fn try_from(request: DropHintsRequest) -> Result<Self, AdminError> {
        match (request.node.is_empty(), request.all) {
            (false, false) => Ok(Self::Node(request.node)),
            (true, true) => Ok(Self::All),
            (true, false) | (false, true) => Err(AdminError::AmbiguousTarget),
        }
    }
}

/// Why an operator command was not executed. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// No member has this name or id.
    #[error("no member is named `{node}`: `cluster members` lists the members")]
    NoMember { node: String },
    /// No member has this name or id, and there are no hints for a former member with this name.
    #[error("no member is named `{node}`: `node hints list` shows the members with pending hints")]
    NoHintTarget { node: String },
    /// The request to drop hints selects either both a member and all members, or neither. It must select exactly one
    /// of the two.
    #[error("specify either a member or all")]
    AmbiguousTarget,
    /// The member to remove is alive or suspect. Remove a running node with a drain (graceful shutdown) instead.
    #[error(
        "{name} is {liveness}, not down: drain it instead, or stop it and wait until it is down"
    )]
    NotDown {
        name: String,
        liveness: &'static str,
    },
    /// `needed` has the names of the offline members whose data the slots need.
    #[error(
        "{slots} of {total} slots would lose their keys, because they need the data of {needed}. To save them, start these \
         nodes again with their data, and remove one at a time with `shard-cache node drain`. If their data is lost, delete \
         the keys of these slots with --accept-losses"
    )]
    LosesSlots {
        slots: usize,
        total: u16,
        needed: String,
    },
    #[error(
        "this node is in contact with no other ring: send the command to a node for which `cluster health` reports one"
    )]
    NoOtherRing,
    /// Only the operator of a ring may discard it.
    #[error(
        "this node has the ring {own}, not `{ring}`: send the command to a node of the ring that gives up its keys"
    )]
    NotOwnRing { own: String, ring: String },
    #[error("{name} is the only member of the ring")]
    OnlyMember { name: String },
    /// This node has not joined a ring yet, or is leaving it.
    #[error("this node has no ring, so it cannot remove {name}")]
    NoRing { name: String },
    #[error("{name} accepts no drain from a console, because its server.http.console is not `on`")]
    NoConsole { name: String },
    /// The reason is the other member's error.
    #[error("{reason}")]
    RefusedByMember { reason: String },
    /// The member may have received the command nevertheless.
    #[error("{name} has not confirmed the drain: {reason}")]
    NotConfirmed { name: String, reason: String },
    #[error("this node is shutting down")]
    Stopped,
    #[error("{0}")]
    Config(String),
    #[error(transparent)]
    Logs(#[from] LogsError),
}

impl From<AdminError> for Status {
    fn from(error: AdminError) -> Self {
        let code = match error {
            AdminError::NoMember { .. } | AdminError::NoHintTarget { .. } => Code::NotFound,
            AdminError::AmbiguousTarget | AdminError::Logs(LogsError::Filter { .. }) => {
                Code::InvalidArgument
            }
            AdminError::NotDown { .. }
            | AdminError::LosesSlots { .. }
            | AdminError::NoOtherRing
            | AdminError::NotOwnRing { .. }
            | AdminError::OnlyMember { .. }
            | AdminError::NoRing { .. }
            | AdminError::NoConsole { .. }
            | AdminError::RefusedByMember { .. }
            | AdminError::Config(_)
            | AdminError::Logs(LogsError::AlreadySet | LogsError::NotSet | LogsError::Thread(_)) => {
                Code::FailedPrecondition
            }
            AdminError::Stopped | AdminError::NotConfirmed { .. } => Code::Unavailable,
        };
        Self::new(code, error.to_string())
    }
}

/// The progress reports of a drain. The stream ends after the report with `done`.
pub(crate) fn progress_reports(
    mut receiver: watch::Receiver<DrainProgress>,
) -> impl Stream<Item = Result<DrainProgress, Status>> {
    receiver.mark_changed();
    stream::unfold(Some(receiver), async |receiver| {
        let mut receiver = receiver?;
        receiver.changed().await.ok()?;
        let progress = receiver.borrow_and_update().clone();
        let rest = (!progress.done).then_some(receiver);
        Some((Ok(progress), rest))
    })
}

/// Checks that the client may run operator commands. A user needs the `admin` permission. A client that is served
/// without a token, for example because no users are configured, needs a loopback address.
pub(crate) fn expect_operator(access: &Access, from: Option<SocketAddr>) -> Result<(), Status> {
    if access.is_operator(from.is_some_and(is_local)) {
        return Ok(());
    }
    Err(match access {
        Access::Open => Status::permission_denied(
            "without configured users, only clients on a loopback address may change the cluster. Run the \
             command on the node's machine, or in its container: `docker compose exec shardcache-node1 /shard-cache ...`. Or \
             create a user with `shard-cache user new NAME --right admin`",
        ),
        Access::Unauthenticated(denied) => ApiError::from(*denied).into(),
        Access::User(_) => ApiError::from(Denied::Admin).into(),
    })
}

/// Whether the client has a loopback address.
#[must_use]
pub fn is_local(caller: SocketAddr) -> bool {
    caller.ip().to_canonical().is_loopback()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropping_hints_requires_either_a_member_or_all() {
        let parse = |node: &str, all| {
            let node = node.to_owned();
            HintTarget::try_from(DropHintsRequest { node, all })
        };
        let node = HintTarget::Node("n1".to_owned());
        assert_eq!(parse("n1", false).expect("a member"), node);
        assert_eq!(parse("", true).expect("all"), HintTarget::All);
        for (node, all) in [("", false), ("n1", true)] {
            assert!(matches!(parse(node, all), Err(AdminError::AmbiguousTarget)));
        }
    }

    #[test]
    fn only_loopback_callers_may_change_anything() {
        for (caller, may) in [
            (Some("127.0.0.1:5000"), true),
            (Some("[::1]:5000"), true),
            (Some("[::ffff:127.0.0.1]:5000"), true),
            (Some("10.0.0.7:5000"), false),
            (Some("[::ffff:10.0.0.7]:5000"), false),
            (None, false),
        ] {
            let caller = caller.map(|caller| caller.parse().unwrap());
            let expected = expect_operator(&Access::Open, caller);
            assert_eq!(expected.is_ok(), may, "{caller:?}");
        }
    }
}
