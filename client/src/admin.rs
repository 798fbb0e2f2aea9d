//! Operator commands.

use std::time::Duration;

use shard_cache_proto::cluster::{
    AcceptLossesRequest, AcceptLossesResponse, DiagnosticsRequest, DiagnosticsResponse,
    DiscardRingRequest, DiscardRingResponse, DrainProgress, DrainRequest, DropHintsRequest,
    DropHintsResponse, ForgetRequest, ForgetResponse, ListHintsRequest, ListHintsResponse,
    ReloadRequest, ReloadResponse, SafeToStopRequest, SafeToStopResponse, SetLogLevelRequest,
    SetLogLevelResponse,
};
use tonic::{Code, Streaming};

use crate::{
    client::Client,
    deadline::{bounded, request},
    error::ClientError,
    options::REPORT_BYTES_MAX,
};

/// Selects the hints to drop.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HintTarget<'a> {
    /// Hints for the member with this name or id.
    Node(&'a str),
    /// Hints for all members.
    All,
}

/// # Operator commands
///
/// `drain`, `reload`, `set_log_level`, `forget`, `accept_losses`, `drop_hints` and `diagnostics` require a user with
/// the `admin` permission. In a cluster without users, a node accepts these commands only from clients on its own
/// machine.
impl Client {
    /// Checks whether the connected node can stop or fail without losing acknowledged writes. If not, the response
    /// lists the reasons.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn safe_to_stop(&self) -> Result<SafeToStopResponse, ClientError> {
        self.safe_to_stop_together(&[]).await
    }

    /// Checks whether the members with these names or ids can stop or fail at the same time without losing acknowledged
    /// writes. Without any, it checks the connected node.
    ///
    /// # Errors
    /// See [`ClientError`]. [`ClientError::Rejected`] if the connected node runs a release that can only check itself.
    pub async fn safe_to_stop_together(
        &self,
        nodes: &[String],
    ) -> Result<SafeToStopResponse, ClientError> {
        let mut admin = self.admin.clone();
        let message = SafeToStopRequest {
            nodes: nodes.to_vec(),
        };
        let call = admin.safe_to_stop(request(message, self.timeout));
        let response = self.with_endpoint(bounded(self.timeout, call).await)?;
        if response.nodes != nodes {
            return Err(ClientError::Rejected {
                code: Code::Unimplemented,
                message: format!(
                    "{} runs a release that can only check itself",
                    response.node
                ),
            });
        }
        Ok(response)
    }

    /// Starts a *drain*: the connected node transfers its data to other nodes and then shuts down. Returns as soon as
    /// the drain has started.
    ///
    /// The returned stream reports the progress of the drain. Dropping the stream does not stop the drain. This is an
    /// [operator command](Self#operator-commands).
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn drain(&self) -> Result<DrainProgresses, ClientError> {
        let mut admin = self.admin.clone();
        // No `grpc-timeout`, because the stream lasts as long as the drain.
        let call = admin.drain(DrainRequest {});
        let stream = self.with_endpoint(bounded(self.timeout, call).await)?;
        Ok(DrainProgresses {
            stream,
            client: self.clone(),
        })
    }

    /// Reloads the node's configuration, and applies the changes that need no restart. This is an [operator
    /// command](Self#operator-commands).
    ///
    /// # Errors
    /// See [`ClientError`]. If the configuration is invalid, nothing changes.
    pub async fn reload(&self) -> Result<ReloadResponse, ClientError> {
        let mut admin = self.admin.clone();
        let call = admin.reload(request(ReloadRequest {}, self.timeout));
        self.with_endpoint(bounded(self.timeout, call).await)
    }

    /// Sets the node's log level until the next restart or reload. `level` is a level, such as `debug`, or a list of
    /// `tracing` directives. This is an [operator command](Self#operator-commands).
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn set_log_level(&self, level: &str) -> Result<SetLogLevelResponse, ClientError> {
        let mut admin = self.admin.clone();
        let message = SetLogLevelRequest {
            level: level.to_owned(),
        };
        let call = admin.set_log_level(request(message, self.timeout));
        self.with_endpoint(bounded(self.timeout, call).await)
    }

    /// Returns the node's metrics, configuration, recent log lines and profiles. The node first takes a CPU profile of up to
    /// 60 seconds, unless `cpu_profile_seconds` is 0. This is an [operator command](Self#operator-commands).
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn diagnostics(
        &self,
        cpu_profile_seconds: u32,
    ) -> Result<DiagnosticsResponse, ClientError> {
        let mut admin = (self.admin.clone()).max_decoding_message_size(REPORT_BYTES_MAX);
        let timeout = self
            .timeout
            .saturating_add(Duration::from_secs(cpu_profile_seconds.into()));
        let call = admin.diagnostics(request(
            DiagnosticsRequest {
                cpu_profile_seconds,
            },
            timeout,
        ));
        self.with_endpoint(bounded(timeout, call).await)
    }

    /// Removes a permanently lost member from the ring. `node` is its name or id. Its data counts as lost, and it can
    /// rejoin only as an empty node. This is an [operator command](Self#operator-commands).
    ///
    /// # Errors
    /// See [`ClientError`]. The node refuses if slots would lose their keys.
    pub async fn forget(&self, node: &str) -> Result<ForgetResponse, ClientError> {
        self.forget_all(&[node.to_owned()], false).await
    }

    /// Like [`forget`](Self::forget), for several members. With `accept_losses`, removes them even if slots lose their keys.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn forget_all(
        &self,
        nodes: &[String],
        accept_losses: bool,
    ) -> Result<ForgetResponse, ClientError> {
        let mut admin = self.admin.clone();
        let mut nodes = nodes.iter().cloned();
        let message = ForgetRequest {
            node: nodes.next().unwrap_or_default(),
            nodes: nodes.collect(),
            accept_losses,
        };
        let call = admin.forget(request(message, self.timeout));
        self.with_endpoint(bounded(self.timeout, call).await)
    }

    /// Deletes all keys of the node's ring, whose nodes then join the other ring that they are in contact with. `ring` is
    /// the id of the node's ring. This is an [operator command](Self#operator-commands).
    ///
    /// # Errors
    /// See [`ClientError`]. The node refuses unless it has this ring, and reports the problem `foreign_ring`.
    pub async fn discard_ring(&self, ring: &str) -> Result<DiscardRingResponse, ClientError> {
        let mut admin = self.admin.clone();
        let message = DiscardRingRequest {
            ring: ring.to_owned(),
        };
        let call = admin.discard_ring(request(message, self.timeout));
        self.with_endpoint(bounded(self.timeout, call).await)
    }

    /// Makes slots (partitions of the keys) available again that have lost acknowledged writes, because too many of
    /// their owners have lost their data.
    ///
    /// The slots start empty. Has an effect only if `cluster.on_loss` is `manual`, because otherwise they become
    /// available automatically. This is an [operator command](Self#operator-commands).
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn accept_losses(&self) -> Result<AcceptLossesResponse, ClientError> {
        let mut admin = self.admin.clone();
        let call = admin.accept_losses(request(AcceptLossesRequest {}, self.timeout));
        self.with_endpoint(bounded(self.timeout, call).await)
    }

    /// Lists the node's hints: writes that it keeps for owners that have missed them.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn list_hints(&self) -> Result<ListHintsResponse, ClientError> {
        let mut admin = self.admin.clone();
        let call = admin.list_hints(request(ListHintsRequest {}, self.timeout));
        self.with_endpoint(bounded(self.timeout, call).await)
    }

    /// Drops the node's hints for one member, or for all members. A member that was waiting for these hints lacks their
    /// writes until the background repair (anti-entropy) copies them from other owners. This is an [operator
    /// command](Self#operator-commands).
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn drop_hints(
        &self,
        target: HintTarget<'_>,
    ) -> Result<DropHintsResponse, ClientError> {
        let mut admin = self.admin.clone();
        let message = match target {
            HintTarget::Node(node) => DropHintsRequest {
                node: node.to_owned(),
                all: false,
            },
            HintTarget::All => DropHintsRequest {
                node: String::new(),
                all: true,
            },
        };
        let call = admin.drop_hints(request(message, self.timeout));
        self.with_endpoint(bounded(self.timeout, call).await)
    }
}

/// Progress reports of a drain, from [`Client::drain`].
#[derive(Debug)]
pub struct DrainProgresses {
    stream: Streaming<DrainProgress>,
    client: Client,
}

impl DrainProgresses {
    /// Waits for the next report. Returns `None` after the last one, which says that the drain is complete.
    /// Cancel-safe.
    ///
    /// # Errors
    /// See [`ClientError`]. If the connection breaks, the drain continues.
    pub async fn next(&mut self) -> Result<Option<DrainProgress>, ClientError> {
        let progress = self.stream.message().await;
        self.client.with_endpoint(
            progress.map_err(|status| ClientError::from_status(status, self.client.timeout)),
        )
    }
}
