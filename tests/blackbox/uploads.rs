//! A node reserves memory for a large gRPC request before it receives all of it. Uploads that wait for this memory do
//! not block other requests on the same connection.

use std::{
    convert::Infallible,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http_body::{Body, Frame};
use prost::Message as _;
use shard_cache_proto::cache::{SetRequest, set_request::Data};
use tokio::{sync::watch, task::JoinSet};
use tonic::Code;

use crate::harness::{
    LaunchOptions, PATIENCE,
    bootstrap_wait::BOOTSTRAP,
    met, until,
    wire::{Wire, framed},
};

const SET: &str = "/cache.CacheService/Set";
const GET: &str = "/cache.CacheService/Get";
const GRPC: [(&str, &str); 1] = [("content-type", "application/grpc")];
const UPLOADS: usize = 60;
const VALUE_BYTES: usize = 300_000;
/// Size of the part of an upload that is sent at once. The node buffers this part while the upload waits for memory.
const FIRST_BYTES: usize = 100_000;

/// A message whose last part is held back until the test releases it.
struct Upload {
    first: Option<Bytes>,
    rest: Option<Bytes>,
    go_on: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl Upload {
    fn new(message: Vec<u8>, mut may_end: watch::Receiver<bool>) -> Self {
        let mut first = Bytes::from(message);
        let rest = first.split_off(FIRST_BYTES);
        Self {
            first: Some(first),
            rest: Some(rest),
            go_on: Box::pin(async move {
                let ends = may_end.wait_for(|may_end| *may_end).await;
                ends.expect("the test goes on");
            }),
        }
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Some(Ok(Frame::data(first))));
        }
        if self.rest.is_some() {
            ready!(self.go_on.as_mut().poll(context));
        }
        Poll::Ready(self.rest.take().map(|rest| Ok(Frame::data(rest))))
    }
}

fn set(key: &str) -> Vec<u8> {
    let request = SetRequest {
        key: key.to_owned(),
        data: Some(Data::ValueBytes(vec![7; VALUE_BYTES].into())),
        ..SetRequest::default()
    };
    framed(0, &request.encode_to_vec())
}

#[tokio::test]
async fn small_calls_are_not_blocked_by_waiting_uploads_on_the_same_connection() {
    let node = LaunchOptions::new("uploads", 1).setting(BOOTSTRAP.0, BOOTSTRAP.1);
    let node = node.start().await;
    node.client().await;
    let wire = Wire::to(&node).await;
    let (may_end, ends) = watch::channel(false);
    let mut uploads = JoinSet::new();
    for number in 0..UPLOADS {
        let upload = Upload::new(set(&format!("upload-{number}")), ends.clone());
        let wire = wire.clone();
        uploads.spawn(async move { wire.send(SET, &GRPC, upload).await.code() });
    }
    until("uploads wait for memory", PATIENCE, async || {
        let waits = node.metric("shardcache_transit_waits_total", &[]).await?;
        met(waits >= UPLOADS as u64 / 2, waits)
    })
    .await;
    for _ in 0..10 {
        let told = wire.call(GET, &[], [framed(0, b"\x0a\x05small")]).await;
        assert_eq!(told.code(), Code::Ok, "{told:?}");
        assert!(uploads.try_join_next().is_none(), "no upload is complete");
    }
    may_end.send_replace(true);
    while let Some(code) = uploads.join_next().await {
        assert_eq!(code.expect("an answer"), Code::Ok);
    }
}
