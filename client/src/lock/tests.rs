//! Locks, tested with scripted responses and a simulated clock.

use shard_cache_proto::cache::{
    Consistency, UpdateRequest, UpdateResponse,
    cache_service_server::{CacheService, CacheServiceServer},
    update_request::{Change, Condition},
    update_response::Data,
};
use tokio::{
    net::TcpListener,
    sync::{mpsc, oneshot},
};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status, transport::Server};

use super::*;
use crate::options::ClientOptions;

/// A timeout that does not expire even on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);
/// Time to live of the locks. Much longer than a test takes in real time.
const TTL: Duration = Duration::from_mins(15);

/// An update that the client has sent, and the channel for its response.
struct PendingUpdate {
    update: UpdateRequest,
    answer: oneshot::Sender<Result<UpdateResponse, Status>>,
}

struct Node(mpsc::UnboundedSender<PendingUpdate>);

#[tonic::async_trait]
impl CacheService for Node {
    async fn update(
        &self,
        request: Request<UpdateRequest>,
    ) -> Result<Response<UpdateResponse>, Status> {
        let (answer, answered) = oneshot::channel();
        let update = request.into_inner();
        let sent = self.0.send(PendingUpdate { update, answer });
        sent.map_err(|_ended| Status::internal("the test has ended"))?;
        let answer = answered.await;
        answer
            .unwrap_or_else(|_ended| Err(Status::internal("the test has dropped the update")))
            .map(Response::new)
    }
}

#[derive(Debug, Default)]
struct TestClock(watch::Sender<Monotonic>);

impl TestClock {
    fn set(&self, now: Monotonic) {
        self.0.send_replace(now);
    }
}

impl Clock for TestClock {
    fn now(&self) -> Monotonic {
        *self.0.borrow()
    }

    fn reach(&self, time: Monotonic) -> futures_util::future::BoxFuture<'_, ()> {
        Box::pin(async move {
            let mut now = self.0.subscribe();
            drop(now.wait_for(|now| *now >= time).await);
        })
    }
}

/// A client with a simulated node and clock.
struct Fixture {
    client: Client,
    clock: Arc<TestClock>,
    updates: mpsc::UnboundedReceiver<PendingUpdate>,
}

impl Fixture {
    fn take(
        &self,
        wait: Duration,
    ) -> impl Future<Output = Result<Option<Lock>, ClientError>> + use<> {
        let options = LockOptions { ttl: TTL, wait };
        Lock::take(self.client.clone(), "lock", options, self.clock.clone())
    }

    async fn next_update(&mut self) -> PendingUpdate {
        self.updates.recv().await.unwrap()
    }

    /// Waits for the next update, and responds to it.
    async fn answer(&mut self, answer: Result<UpdateResponse, Status>) -> UpdateRequest {
        let pending = self.next_update().await;
        pending.answer.send(answer).unwrap();
        pending.update
    }

    /// Takes a lock, whose fencing token is 7. Returns the lock and its holder id.
    async fn locked(&mut self) -> (Lock, String) {
        let taking = self.take(Duration::ZERO);
        let (lock, update) = tokio::join!(taking, self.answer(Ok(applied(7))));
        (lock.unwrap().unwrap(), holder_in(&update))
    }
}

/// Runs `test`, and stops the node afterwards.
async fn with_fixture(test: impl AsyncFnOnce(Fixture)) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (sender, updates) = mpsc::unbounded_channel();
    let node = Server::builder()
        .add_service(CacheServiceServer::new(Node(sender)))
        .serve_with_incoming(TcpListenerStream::new(listener));
    let test = async {
        let options = ClientOptions {
            connect_timeout: PATIENCE,
            timeout: PATIENCE,
            ..ClientOptions::default()
        };
        test(Fixture {
            client: Client::connect(&address, options).await.unwrap(),
            clock: Arc::default(),
            updates,
        })
        .await;
    };
    tokio::select! {
        biased;
        () = test => {}
        ended = node => panic!("the node ended: {ended:?}"),
    }
}

fn applied(token: u64) -> UpdateResponse {
    UpdateResponse {
        applied: Some(true),
        found: Some(false),
        token,
        ..UpdateResponse::default()
    }
}

/// The response to an update that was not applied, because `holder` holds the lock.
fn held_by(holder: &str) -> UpdateResponse {
    UpdateResponse {
        applied: Some(false),
        found: Some(true),
        data: Some(Data::Value(holder.to_owned())),
        reason: "condition".to_owned(),
        token: 5,
        ..UpdateResponse::default()
    }
}

/// The holder id in an attempt to take the lock.
fn holder_in(update: &UpdateRequest) -> String {
    assert_eq!(update.condition, Some(Condition::IfAbsent(true)));
    let Some(Change::Set(holder)) = &update.change else {
        panic!("{update:?}")
    };
    holder.clone()
}

fn assert_update(update: &UpdateRequest, change: Change, holder: &str) {
    assert_eq!(update.change, Some(change));
    let condition = Condition::IfValue(holder.to_owned());
    assert_eq!(update.condition, Some(condition));
}

#[tokio::test]
async fn release_removes_only_the_holders_own_entry() {
    with_fixture(async |mut fixture| {
        let taking = fixture.take(Duration::ZERO);
        let (lock, taken) = tokio::join!(taking, fixture.answer(Ok(applied(7))));
        let lock = lock.unwrap().unwrap();
        assert_eq!((lock.token(), lock.is_held()), (7, true));
        assert_eq!(taken.key, "lock");
        assert_eq!(taken.consistency(), Consistency::Quorum);
        assert_eq!(taken.ttl.map(|ttl| ttl.seconds), Some(900));
        let holder = holder_in(&taken);

        let (was_held, released) = tokio::join!(lock.release(), fixture.answer(Ok(applied(8))));
        assert!(was_held.unwrap());
        assert_update(&released, Change::Delete(true), &holder);
        let (_lock, another) = fixture.locked().await;
        assert_ne!(another, holder);
    })
    .await;
}

#[tokio::test]
async fn a_lock_is_renewed_at_a_third_of_its_time_and_keeps_its_token() {
    with_fixture(async |mut fixture| {
        let (mut lock, holder) = fixture.locked().await;
        fixture.clock.set(TTL / 3);
        let renewed = fixture.answer(Ok(applied(9))).await;
        assert_update(&renewed, Change::Touch(true), &holder);
        assert_eq!(renewed.ttl.map(|ttl| ttl.seconds), Some(900));
        lock.held.changed().await.unwrap();
        fixture.clock.set(TTL);
        assert_eq!((lock.token(), lock.is_held()), (7, true));
    })
    .await;
}

#[tokio::test]
async fn a_renewal_that_fails_is_tried_again_while_there_is_time() {
    with_fixture(async |mut fixture| {
        let (mut lock, holder) = fixture.locked().await;
        fixture.clock.set(TTL / 3);
        let draining = Status::unavailable("draining: this node is leaving");
        fixture.answer(Err(draining)).await;
        fixture.clock.set(TTL / 2);
        let again = fixture.answer(Ok(applied(9))).await;
        assert_update(&again, Change::Touch(true), &holder);
        lock.held.changed().await.unwrap();
        fixture.clock.set(TTL);
        assert!(lock.is_held());
    })
    .await;
}

#[tokio::test]
async fn a_lock_that_another_client_has_taken_is_lost() {
    with_fixture(async |mut fixture| {
        let (lock, _) = fixture.locked().await;
        fixture.clock.set(TTL / 3);
        fixture.answer(Ok(held_by("another client"))).await;
        lock.lost().await;
        assert!(!lock.is_held());
        let answer = fixture.answer(Ok(held_by("another client")));
        let (was_held, _) = tokio::join!(lock.release(), answer);
        assert!(!was_held.unwrap());
    })
    .await;
}

#[tokio::test]
async fn a_lock_that_cannot_be_renewed_is_lost_before_it_expires() {
    with_fixture(async |mut fixture| {
        let (lock, _) = fixture.locked().await;
        fixture.clock.set(TTL / 3);
        let _silent = fixture.next_update().await;
        let expires = TTL - Duration::from_millis(500);
        fixture.clock.set(expires - Duration::from_millis(1));
        assert!(lock.is_held());
        fixture.clock.set(expires);
        assert!(!lock.is_held());
        lock.lost().await;
    })
    .await;
}

#[tokio::test]
async fn after_an_unknown_outcome_a_retry_finds_out_which_client_holds_the_lock() {
    with_fixture(async |mut fixture| {
        for is_ours in [true, false] {
            let taking = fixture.take(Duration::ZERO);
            let node = async {
                let unknown = Status::unknown("1 of 2 owners stored it");
                let holder = holder_in(&fixture.answer(Err(unknown)).await);
                let holder_id = if is_ours { &holder } else { "another client" };
                let again = fixture.answer(Ok(held_by(holder_id))).await;
                assert_eq!(holder_in(&again), holder);
            };
            let (lock, ()) = tokio::join!(taking, node);
            let token = lock.unwrap().map(|lock| lock.token());
            assert_eq!(token, is_ours.then_some(5));
            if is_ours {
                // Dropping the lock has released it.
                fixture.answer(Ok(applied(6))).await;
            }
        }
    })
    .await;
}

#[tokio::test]
async fn taking_a_lock_is_retried_until_the_wait_is_over() {
    with_fixture(async |mut fixture| {
        let wait = Duration::from_secs(10);
        for (last, is_taken) in [(applied(7), true), (held_by("another client"), false)] {
            let taking = fixture.take(wait);
            let node = async {
                fixture.answer(Ok(held_by("another client"))).await;
                fixture.clock.set(fixture.clock.now() + PAUSE_FIRST);
                let overloaded = Status::resource_exhausted("1000 requests in flight");
                fixture.answer(Err(overloaded)).await;
                fixture.clock.set(fixture.clock.now() + wait);
                fixture.answer(Ok(last)).await;
            };
            let (lock, ()) = tokio::join!(taking, node);
            let lock = lock.unwrap();
            assert_eq!(lock.is_some(), is_taken);
            if let Some(lock) = lock {
                let (released, _) = tokio::join!(lock.release(), fixture.answer(Ok(applied(8))));
                released.unwrap();
            }
        }
    })
    .await;
}

#[tokio::test]
async fn a_dropped_lock_or_attempt_is_released() {
    with_fixture(async |mut fixture| {
        let (lock, holder) = fixture.locked().await;
        drop(lock);
        let released = fixture.answer(Ok(applied(8))).await;
        assert_update(&released, Change::Delete(true), &holder);

        let taking = fixture.take(Duration::ZERO);
        let pending = tokio::select! {
            biased;
            _ = taking => panic!("the node has not responded yet"),
            pending = fixture.next_update() => pending,
        };
        let released = fixture.answer(Ok(applied(8))).await;
        assert_update(&released, Change::Delete(true), &holder_in(&pending.update));
    })
    .await;
}
