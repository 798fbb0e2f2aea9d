//! Options and a mock cluster service for tests of the client.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use shard_cache_client::ClientOptions;
use shard_cache_proto::cluster::{
    HistoryRequest, HistoryResponse, Member, MembersRequest, MembersResponse, OwnersRequest,
    OwnersResponse, StatusRequest, StatusResponse, UsageRequest, UsageResponse,
    cluster_server::Cluster,
};
use tonic::{Request, Response, Status};

/// A timeout that does not expire even on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// Options with long timeouts, so that a call times out only if the test gives it a shorter timeout.
pub(crate) fn long_timeouts() -> ClientOptions {
    ClientOptions {
        connect_timeout: PATIENCE,
        timeout: PATIENCE,
        ..ClientOptions::default()
    }
}

/// Reports members at these addresses, named `n1`, `n2` and so on.
#[derive(Clone)]
pub(crate) struct Members {
    pub(crate) addresses: Vec<SocketAddr>,
    /// Whether a client has asked for the members.
    pub(crate) has_told: Arc<AtomicBool>,
}

#[tonic::async_trait]
impl Cluster for Members {
    async fn members(
        &self,
        _: Request<MembersRequest>,
    ) -> Result<Response<MembersResponse>, Status> {
        let member = |(address, number): (&SocketAddr, u32)| Member {
            name: format!("n{number}"),
            liveness: "alive".to_owned(),
            phase: "active".to_owned(),
            grpc_address: address.to_string(),
            in_ring: true,
            ..Member::default()
        };
        self.has_told.store(true, Ordering::Relaxed);
        Ok(Response::new(MembersResponse {
            members: self.addresses.iter().zip(1..).map(member).collect(),
            view_version: 1,
            slots: 16,
            replication_factor: 3,
            ..MembersResponse::default()
        }))
    }

    async fn history(
        &self,
        _: Request<HistoryRequest>,
    ) -> Result<Response<HistoryResponse>, Status> {
        Err(Status::unimplemented("not asked here"))
    }

    async fn usage(&self, _: Request<UsageRequest>) -> Result<Response<UsageResponse>, Status> {
        Err(Status::unimplemented("not asked here"))
    }

    async fn owners(&self, _: Request<OwnersRequest>) -> Result<Response<OwnersResponse>, Status> {
        Err(Status::unimplemented("not asked here"))
    }

    async fn status(&self, _: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        Err(Status::unimplemented("not asked here"))
    }
}
