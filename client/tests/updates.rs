//! Tests updates with two mock nodes, whose responses depend on the key.

#![allow(
    clippy::unwrap_used,
    reason = "a test that cannot be set up has failed"
)]

mod common;

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use shard_cache_client::{
    CallOptions, Client, ClientOptions, HealthResponse, Outcome, Routing, Update, Value,
};
use shard_cache_proto::cache::{
    HealthRequest, UpdateRequest, UpdateResponse,
    cache_service_server::{CacheService, CacheServiceServer},
    update_response::Data,
};
use shard_cache_proto::cluster::cluster_server::ClusterServer;
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status, transport::Server};

use common::{Members, long_timeouts};

struct Node {
    name: &'static str,
    /// Total number of updates that the two nodes have received.
    asked: Arc<AtomicU32>,
}

#[tonic::async_trait]
impl CacheService for Node {
    async fn update(
        &self,
        request: Request<UpdateRequest>,
    ) -> Result<Response<UpdateResponse>, Status> {
        self.asked.fetch_add(1, Ordering::Relaxed);
        match request.into_inner().key.as_str() {
            "taken" => Ok(Response::new(UpdateResponse {
                applied: Some(false),
                found: Some(true),
                data: Some(Data::Value("current".to_owned())),
                reason: "condition".to_owned(),
                token: 5,
                ..UpdateResponse::default()
            })),
            "contended" => Err(Status::unavailable("contended: other writers came first")),
            _ => Err(Status::unknown("1 of 2 owners stored it")),
        }
    }

    async fn health(&self, _: Request<HealthRequest>) -> Result<Response<HealthResponse>, Status> {
        Ok(Response::new(HealthResponse {
            node: self.name.to_owned(),
            ready: true,
            ..HealthResponse::default()
        }))
    }
}

/// Runs `test`. Passes it a client that uses `Routing::Owners`, and a counter of the updates that the nodes receive.
async fn with_two_nodes(test: impl AsyncFnOnce(Client, &AtomicU32)) {
    let listeners = [
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
    ];
    let addresses = listeners.each_ref().map(|it| it.local_addr().unwrap());
    let asked = Arc::new(AtomicU32::new(0));
    let serve = |name, listener| {
        let asked = Arc::clone(&asked);
        let members = Members {
            addresses: addresses.to_vec(),
            has_told: Arc::default(),
        };
        Server::builder()
            .add_service(CacheServiceServer::new(Node { name, asked }))
            .add_service(ClusterServer::new(members))
            .serve_with_incoming(TcpListenerStream::new(listener))
    };
    let [first, second] = listeners;
    let test = async {
        let options = ClientOptions {
            routing: Routing::Owners,
            ..long_timeouts()
        };
        let client = Client::connect(&addresses[0].to_string(), options).await;
        test(client.unwrap(), &asked).await;
    };
    tokio::select! {
        biased;
        () = test => {}
        ended = serve("n1", first) => panic!("the first node ended: {ended:?}"),
        ended = serve("n2", second) => panic!("the second node ended: {ended:?}"),
    }
}

#[tokio::test]
async fn an_update_that_was_not_applied_returns_the_reason_and_the_current_value() {
    with_two_nodes(async |client, _| {
        let update = Update::set(Value::from("me")).if_absent();
        let call = CallOptions::default();
        let updated = client.update("taken", update, &call).await.unwrap();
        assert_eq!((updated.applied, updated.found), (false, true));
        assert_eq!(updated.value, Some(Value::from("current")));
        assert_eq!((updated.reason.as_str(), updated.token), ("condition", 5));
    })
    .await;
}

#[tokio::test]
async fn an_update_that_may_have_been_applied_is_never_sent_to_another_node() {
    with_two_nodes(async |client, asked| {
        let call = CallOptions::default();
        let attempts = async |key| {
            let before = asked.load(Ordering::Relaxed);
            let error = client.update(key, Update::add(1), &call).await.unwrap_err();
            (error, asked.load(Ordering::Relaxed) - before)
        };
        // Wait until the client knows both nodes. From then on, if an update was not applied, the client retries it at
        // the other node, so the nodes count two attempts and this loop ends.
        while let (error, 1) = attempts("contended").await {
            assert_eq!(error.outcome(), Outcome::NotApplied);
        }
        let (error, attempts) = attempts("half done").await;
        assert_eq!(error.code(), "UNKNOWN", "{error:?}");
        assert_eq!((error.outcome(), attempts), (Outcome::Unknown, 1));
    })
    .await;
}
