//! The peer service as a gRPC service. It accepts only [`Logged`] responses from the code that executes the calls.

use std::{collections::VecDeque, sync::Arc};

use futures_util::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use shard_cache_proto::peer::{self, peer_server};
use tonic::{Request, Response, Status, Streaming};

use super::PeerParts;
use crate::wal::Logged;

type Replies = BoxStream<'static, Result<peer::ReplyBatch, Status>>;

/// The peer service.
pub struct PeerApi {
    pub parts: Arc<PeerParts>,
}

/// Implements each call with the method of the same name in `calls`.
macro_rules! service {
    ($($call:ident($request:ident) -> $response:ident;)+) => {
        #[tonic::async_trait]
        impl peer_server::Peer for PeerApi {
            type LinkStream = Replies;

            async fn link(&self, request: Request<Streaming<peer::Batch>>) -> Result<Response<Replies>, Status> {
                self.parts.check_recovered()?;
                Ok(Response::new(link(Arc::clone(&self.parts), request.into_inner())))
            }

            $(async fn $call(&self, request: Request<peer::$request>) -> Result<Response<peer::$response>, Status> {
                let response = self.parts.$call(request.into_inner()).await?;
                Ok(Response::new(Logged::into_inner(response)))
            })+
        }
    };
}

service! {
    operate(Batch) -> ReplyBatch;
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

fn link(parts: Arc<PeerParts>, batches: Streaming<peer::Batch>) -> Replies {
    let replies = batches.and_then(move |batch| {
        let (parts, mut ready) = (Arc::clone(&parts), VecDeque::new());
        parts.handle_batch(batch, &mut ready);
        async move { Ok(stream::iter(parts.commit(ready).await.into_inner()).map(Ok)) }
    });
    replies.try_flatten().boxed()
}
