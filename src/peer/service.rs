//! The peer service as a gRPC service. It accepts only [`Logged`] responses from the code that executes the calls.

use std::sync::Arc;

use shard_cache_proto::peer::{self, peer_server};
use tonic::{Request, Response, Status};

use super::PeerParts;
use crate::wal::Logged;

/// The peer service.
pub struct PeerApi {
    pub parts: Arc<PeerParts>,
}

/// Implements each call with the method of the same name in `calls`.
macro_rules! service {
    ($($call:ident($request:ident) -> $response:ident;)+) => {
        #[tonic::async_trait]
        impl peer_server::Peer for PeerApi {
            $(async fn $call(&self, request: Request<peer::$request>) -> Result<Response<peer::$response>, Status> {
                let response = self.parts.$call(request.into_inner()).await?;
                Ok(Response::new(Logged::into_inner(response)))
            })+
        }
    };
}

service! {
    push_pull(PushPullRequest) -> PushPullResponse;
    pull_slots(PullSlotsRequest) -> PullSlotsResponse;
    exchange_slots(ExchangeSlotsRequest) -> ExchangeSlotsResponse;
    compare_slots(CompareSlotsRequest) -> CompareSlotsResponse;
    survey(SurveyRequest) -> SurveyResponse;
    fetch(FetchRequest) -> FetchResponse;
    deliver(DeliverRequest) -> DeliverResponse;
    notify(NotifyRequest) -> NotifyResponse;
    report(ReportRequest) -> ReportResponse;
    drain(DrainRequest) -> DrainResponse;
    introduce(Introduction) -> Introduction;
}
