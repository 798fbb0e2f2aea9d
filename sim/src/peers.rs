//! The peer port of a simulated node. Production codecs encode and decode the messages, and the simulated network
//! transports them.
//!
//! The first byte of a connection contains its purpose and the secret of the connecting node. If the secret differs
//! from that of the listening node, the connection is rejected, as it would be with TLS. A *link*, the long-lived
//! connection for reads and writes, then transfers batches of operations in one direction, and batches of replies in
//! the other. Every other connection is a *call*: it transfers one request and one response. The response starts with
//! its status code.

use std::{
    collections::VecDeque,
    future::Future,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::{BufMut as _, Bytes, BytesMut};
use futures_core::Stream;
use futures_util::StreamExt as _;
use prost::Message;
use shard_cache_node::{
    clock::BoxFuture,
    peer::{PeerApi, PeerParts},
    transport::{
        CallError,
        dial::{Connection, Dialer, LinkConnection},
    },
};
use shard_cache_proto::peer::{self, peer_server::Peer as _};
use tonic::{Code, Request, Response, Status};

use crate::{
    plant::{self, PlantedBug, transactions::LinkMemory, wire::Tamper},
    repeats::Repeats,
    world::{
        HostId, World,
        streams::{Duplex, Listener},
    },
};

/// Bit offset of the secret in the first byte of a connection.
const SECRET_SHIFT: u32 = 4;
/// Purposes of connections, in the lower bits of the first byte.
const LINK: u8 = 1;
const PUSH_PULL: u8 = 2;
const PULL_SLOTS: u8 = 3;
const DELIVER: u8 = 4;
const REPORT: u8 = 5;
const EXCHANGE_SLOTS: u8 = 6;
const COMPARE_SLOTS: u8 = 7;
const SURVEY: u8 = 8;
const INTRODUCE: u8 = 9;
const NOTIFY: u8 = 10;
const DRAIN: u8 = 11;
const FETCH: u8 = 12;

/// Connects the node on `host` to its peers, and counts in `repeats` how often it resends the same hint or page
/// request.
#[derive(Clone)]
pub struct SimDialer {
    pub world: World,
    pub host: HostId,
    /// A number below 16 that stands for the node's cluster secret.
    pub secret: u8,
    pub repeats: Repeats,
}

impl SimDialer {
    fn connect(&self, address: SocketAddr) -> BoxFuture<Result<Box<SimConnection>, CallError>> {
        let (dialer, connecting) = (self.clone(), self.world.connect(self.host, address));
        Box::pin(async move {
            // In production, a refused connection proves that the peer's process has ended only if both nodes run on
            // the same machine. Each simulated host is a separate machine, so the error only says that the peer is
            // unreachable.
            let refused = || CallError::Unreachable {
                reason: "connection refused".to_owned(),
            };
            let duplex = connecting.await.ok_or_else(refused)?;
            Ok(Box::new(SimConnection { dialer, duplex }))
        })
    }
}

impl Dialer for SimDialer {
    fn dial(&self, address: SocketAddr) -> BoxFuture<Result<Box<dyn Connection>, CallError>> {
        let connected = self.connect(address);
        Box::pin(async move { Ok(connected.await? as Box<dyn Connection>) })
    }

    fn dial_link(&self, address: SocketAddr) -> BoxFuture<Result<LinkConnection, CallError>> {
        let connected = self.connect(address);
        Box::pin(async move { connected.await?.link().await })
    }
}

struct SimConnection {
    dialer: SimDialer,
    duplex: Duplex,
}

impl SimConnection {
    const fn first(&self, purpose: u8) -> u8 {
        self.dialer.secret << SECRET_SHIFT | purpose
    }

    /// Waits until the peer has accepted the link.
    async fn link(self) -> Result<LinkConnection, CallError> {
        self.duplex
            .send(Bytes::copy_from_slice(&[self.first(LINK)]));
        let Self { dialer, duplex } = self;
        let accepted = duplex.receive().await;
        accepted.ok_or_else(|| CallError::Unreachable {
            reason: "the connection broke".to_owned(),
        })?;
        Ok(Box::new(move |outgoing| {
            let sender = duplex.sender();
            let mut outgoing = Box::pin(outgoing);
            let pump = async move {
                while sender.writable().await {
                    match outgoing.next().await {
                        Some(batch) => sender.send(batch),
                        None => return,
                    }
                }
            };
            dialer.world.spawn(dialer.host, pump);
            Box::pin(LinkReplies(duplex))
        }))
    }

    async fn call<R: Message + Default>(
        self,
        purpose: u8,
        request: impl Message,
    ) -> Result<R, Status> {
        self.duplex.send(framed(self.first(purpose), &request));
        let answer = self.duplex.receive().await.ok_or_else(broken)?;
        let (code, body) = answer.split_first().ok_or_else(broken)?;
        match Code::from(i32::from(*code)) {
            Code::Ok => R::decode(body).map_err(|error| Status::internal(error.to_string())),
            code => Err(Status::new(code, String::from_utf8_lossy(body))),
        }
    }
}

/// Methods that send a request and return the response.
macro_rules! calls {
    ($($method:ident($request:ident) -> $response:ident: $purpose:ident;)*) => {$(
        fn $method(
            self: Box<Self>,
            request: peer::$request,
        ) -> BoxFuture<Result<peer::$response, Status>> {
            Box::pin(self.call($purpose, request))
        }
    )*};
}

impl Connection for SimConnection {
    calls! {
        push_pull(PushPullRequest) -> PushPullResponse: PUSH_PULL;
        exchange_slots(ExchangeSlotsRequest) -> ExchangeSlotsResponse: EXCHANGE_SLOTS;
        compare_slots(CompareSlotsRequest) -> CompareSlotsResponse: COMPARE_SLOTS;
        survey(SurveyRequest) -> SurveyResponse: SURVEY;
        notify(NotifyRequest) -> NotifyResponse: NOTIFY;
        report(ReportRequest) -> ReportResponse: REPORT;
        drain(DrainRequest) -> DrainResponse: DRAIN;
        introduce(Introduction) -> Introduction: INTRODUCE;
    }

    fn pull_slots(
        self: Box<Self>,
        request: peer::PullSlotsRequest,
    ) -> BoxFuture<Result<peer::PullSlotsResponse, Status>> {
        self.dialer.repeats.pull(self.dialer.host, &request);
        Box::pin(self.call(PULL_SLOTS, request))
    }

    fn fetch(
        self: Box<Self>,
        request: peer::FetchRequest,
    ) -> BoxFuture<Result<peer::FetchResponse, Status>> {
        Box::pin(self.call(FETCH, request))
    }

    fn deliver(
        self: Box<Self>,
        request: peer::DeliverRequest,
    ) -> BoxFuture<Result<peer::DeliverResponse, Status>> {
        self.dialer.repeats.deliver(self.dialer.host, &request);
        Box::pin(self.call(DELIVER, request))
    }
}

struct LinkReplies(Duplex);

impl Stream for LinkReplies {
    type Item = peer::ReplyBatch;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let received = self.0.poll_receive(context);
        received.map(|received| peer::ReplyBatch::decode(received?).ok())
    }
}

/// How a node's peer port differs from production.
#[derive(Clone, Copy)]
pub struct Tampering {
    pub plant: Option<PlantedBug>,
    /// See [`Topology::lease_percent`](crate::options::Topology::lease_percent).
    pub lease_percent: Option<u32>,
}

/// Serves the peer port of a node. Accepts only connections with `secret`.
pub fn listener(parts: Arc<PeerParts>, secret: u8, tampering: Tampering) -> Listener {
    Arc::new(move |duplex| Box::pin(serve(duplex, Arc::clone(&parts), secret, tampering)))
}

async fn serve(duplex: Duplex, parts: Arc<PeerParts>, secret: u8, tampering: Tampering) {
    let plant = tampering.plant;
    let Some(first) = duplex.receive().await else {
        return;
    };
    let Some((purpose, body)) = first.split_first() else {
        return;
    };
    if purpose >> SECRET_SHIFT != secret {
        return;
    }
    let purpose = purpose & ((1 << SECRET_SHIFT) - 1);
    let body = first.slice_ref(body);
    let api = PeerApi {
        parts: Arc::clone(&parts),
    };
    match purpose {
        LINK => serve_link(&duplex, &parts, tampering).await,
        PUSH_PULL => {
            let push_pull = async |request: Request<peer::PushPullRequest>| {
                let caller = request.get_ref().affiliation.clone();
                let mut response = api.push_pull(request).await?;
                if plant == Some(PlantedBug::ForeignRingWins) {
                    plant::wire::discard_if_younger(&caller, response.get_mut());
                }
                Ok(response)
            };
            respond(&duplex, body, plant, push_pull).await;
        }
        PULL_SLOTS => respond(&duplex, body, plant, |it| api.pull_slots(it)).await,
        DELIVER => respond(&duplex, body, plant, |it| api.deliver(it)).await,
        EXCHANGE_SLOTS => {
            let exchange = async |request: Request<peer::ExchangeSlotsRequest>| {
                let planted = plant.map(|plant| (plant, request.get_ref().clone()));
                let mut response = api.exchange_slots(request).await?;
                if let Some((plant, request)) = planted {
                    plant::slots::tamper(plant, &request, response.get_mut());
                }
                Ok(response)
            };
            respond(&duplex, body, plant, exchange).await;
        }
        COMPARE_SLOTS => respond(&duplex, body, plant, |it| api.compare_slots(it)).await,
        SURVEY => {
            let survey = async |request: Request<peer::SurveyRequest>| {
                if let Some(plant) = plant {
                    plant::marks::tamper(plant, &parts, request.get_ref());
                }
                api.survey(request).await
            };
            respond(&duplex, body, plant, survey).await;
        }
        FETCH => respond(&duplex, body, plant, |it| api.fetch(it)).await,
        NOTIFY => respond(&duplex, body, plant, |it| api.notify(it)).await,
        REPORT => respond(&duplex, body, plant, |it| api.report(it)).await,
        DRAIN => respond(&duplex, body, plant, |it| api.drain(it)).await,
        INTRODUCE => respond(&duplex, body, plant, |it| api.introduce(it)).await,
        _ => {}
    }
}

async fn serve_link(duplex: &Duplex, parts: &PeerParts, tampering: Tampering) {
    if parts.check_recovered().is_err() {
        return;
    }
    duplex.send(Bytes::from_static(&[LINK]));
    let (mut ready, mut memory) = (VecDeque::new(), LinkMemory::default());
    while let Some(bytes) = duplex.receive().await {
        let Ok(mut batch) = peer::Batch::decode(bytes) else {
            return;
        };
        if let Some(percent) = tampering.lease_percent {
            shorten_leases(&mut batch, percent);
        }
        match tampering.plant {
            Some(plant) if plant.needs_transactions() => {
                memory.handle_batch(plant, parts, batch, &mut ready)
            }
            plant => plant::wire::handle_batch(plant, parts, batch, &mut ready),
        }
        ready = parts.commit(ready).await.into_inner();
        for mut replies in ready.drain(..) {
            if let Some(plant) = tampering.plant {
                replies.tamper(plant);
            }
            if !duplex.writable().await {
                return;
            }
            duplex.send(replies.encode_to_vec().into());
        }
    }
}

fn shorten_leases(batch: &mut peer::Batch, percent: u32) {
    for operation in &mut batch.operations {
        if let Some(peer::operation::Kind::Read(read)) = &mut operation.kind {
            read.lease_millis = (read.lease_millis * percent).div_ceil(100);
        }
    }
}

async fn respond<Q: Message + Default + Tamper, A: Message + Tamper, F>(
    duplex: &Duplex,
    body: Bytes,
    plant: Option<PlantedBug>,
    call: impl FnOnce(Request<Q>) -> F,
) where
    F: Future<Output = Result<Response<A>, Status>>,
{
    let Ok(mut request) = Q::decode(body) else {
        return;
    };
    if let Some(plant) = plant {
        request.tamper(plant);
    }
    let answer = match call(Request::new(request)).await {
        Ok(mut response) => {
            if let Some(plant) = plant {
                response.get_mut().tamper(plant);
            }
            framed(Code::Ok as u8, response.get_ref())
        }
        Err(status) => {
            let code = u8::try_from(i32::from(status.code())).unwrap_or(u8::MAX);
            let mut frame = BytesMut::with_capacity(1 + status.message().len());
            frame.put_u8(code);
            frame.put_slice(status.message().as_bytes());
            frame.freeze()
        }
    };
    duplex.send(answer);
    // The caller closes the connection after it has received the response. If this side closed it first, the response
    // might be lost.
    duplex.receive().await;
}

fn framed(first: u8, message: &impl Message) -> Bytes {
    let mut frame = BytesMut::with_capacity(1 + message.encoded_len());
    frame.put_u8(first);
    frame.put_slice(&message.encode_to_vec());
    frame.freeze()
}

fn broken() -> Status {
    Status::unavailable("the connection broke")
}
