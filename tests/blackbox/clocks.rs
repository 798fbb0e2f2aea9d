//! Nodes keep working after steps of the system clock.

use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use shard_cache::{
    clock::{BoxFuture, Clock, Monotonic, SystemClock},
    node::{Dependencies, Node},
    ring::Bootstrap,
};
use shard_cache_client::{CallOptions, Ttl, Value};
use tokio::{io::BufStream, net::TcpStream};

use crate::{
    harness::{
        PATIENCE,
        controlled_clocks::{SteppedClock, nodes},
        http, inside,
        node::client_of,
        until,
    },
    keyspace::ask_redis,
};

const HOUR_MILLIS: i64 = 3_600_000;
/// A clock offset that is large enough to affect joining.
///
/// Nodes ignore peers that seem to have started more than 7 days in the future. To avoid this, a node whose clock
/// differs from the time of its seeds by more than a day uses their time when it joins.
const TEN_DAYS_MILLIS: i64 = 240 * HOUR_MILLIS;
/// Time to live: longer than the test runs, shorter than any step of the clock.
const LIFE: Duration = Duration::from_secs(1_000);

/// Sends a Redis command on a new connection. Returns its response, which must be a single line.
async fn redis(node: &Node, command: &str) -> String {
    let stream = TcpStream::connect(node.addresses().grpc).await;
    let mut stream = BufStream::new(stream.expect("the port accepts connections"));
    ask_redis(&mut stream, command).await
}

async fn number(node: &Node, command: &str) -> i64 {
    let response = redis(node, command).await;
    let number = response.strip_prefix(':').and_then(|it| it.parse().ok());
    number.unwrap_or_else(|| panic!("{command}: {response}"))
}

/// Checks that every node accepts writes over all protocols, that short TTLs expire, and that the key `mortal`, which
/// the caller has written, has not expired.
async fn expect_service(nodes: &[Node]) {
    let (call, life) = (CallOptions::default(), LIFE.as_millis() as i64);
    for node in nodes {
        assert!(node.queries().health().is_ready());
        assert!((1..=life).contains(&number(node, "PTTL mortal").await));

        let response = redis(node, "SET by-redis v PX 1").await;
        assert_eq!(response, "+OK");
        let client = client_of(node).await;
        let short = Ttl::After(Duration::from_millis(1));
        let set = client.set("by-grpc", Value::from("v"), short, &call);
        set.await.expect("it is stored");
        let target = "/v1/keys/by-http?ttl=1ms";
        let put = http::request(node.addresses().http, "PUT", target, &[], b"v").await;
        assert_eq!(put.expect("an answer").status, 204);
        until("short TTLs expire", PATIENCE, async || {
            match number(node, "EXISTS by-redis by-grpc by-http").await {
                0 => Ok(()),
                left => Err(format!("{left} are left")),
            }
        })
        .await;
    }
}

/// Checks that absolute expiry times of the Redis protocol refer to the system clock of the node's machine. That clock
/// is `ahead_millis` ahead of the real time.
async fn expect_absolute_times(node: &Node, ahead_millis: i64) {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = since.expect("it is after 1970").as_millis() as i64 + ahead_millis;
    let (life, slack) = (LIFE.as_millis() as i64, PATIENCE.as_millis() as i64);
    let at = now + life;
    let response = redis(node, &format!("SET until v PXAT {at}")).await;
    assert_eq!(response, "+OK");
    let left = number(node, "PTTL until").await;
    assert!((life - slack..=life).contains(&left), "{left}");
    let told = number(node, "PEXPIRETIME until").await;
    assert!(told.abs_diff(at) <= slack.unsigned_abs(), "{told} {at}");
}

#[tokio::test]
async fn requests_and_expiry_work_after_any_step_of_the_wall_clocks() {
    let clocks = [(); 3].map(|()| Arc::new(SteppedClock::default()));
    let seams = clocks.each_ref().map(|it| Arc::clone(it) as Arc<dyn Clock>);
    let nodes = nodes(seams.each_ref()).await;
    let set = format!("SET mortal v PX {}", LIFE.as_millis());
    assert_eq!(redis(&nodes[0], &set).await, "+OK");
    for ahead_millis in [-HOUR_MILLIS, HOUR_MILLIS] {
        clocks[1].set(ahead_millis);
        expect_service(&nodes).await;
        expect_absolute_times(&nodes[1], ahead_millis).await;
        expect_absolute_times(&nodes[0], 0).await;
        clocks.iter().for_each(|clock| clock.set(ahead_millis));
        expect_service(&nodes).await;
        clocks.iter().for_each(|clock| clock.set(0));
    }
}

#[tokio::test]
async fn a_node_joins_with_its_wall_clock_off_by_days() {
    for ahead_millis in [-TEN_DAYS_MILLIS, TEN_DAYS_MILLIS] {
        let clocks = [(); 3].map(|()| Arc::new(SteppedClock::default()));
        clocks[2].set(ahead_millis);
        let seams = clocks.each_ref().map(|it| Arc::clone(it) as Arc<dyn Clock>);
        let nodes = nodes(seams.each_ref()).await;
        let set = format!("SET mortal v PX {}", LIFE.as_millis());
        assert_eq!(redis(&nodes[2], &set).await, "+OK");
        expect_service(&nodes).await;
    }
}

/// A clock that simulates a node that started while the system clock was an hour behind.
///
/// The system clock (`system_millis`) has been corrected since. Node time (`wall_millis`) follows such a correction
/// only slowly, and is still behind.
#[derive(Default)]
struct CorrectedClock(SystemClock);

impl Clock for CorrectedClock {
    fn monotonic(&self) -> Monotonic {
        self.0.monotonic()
    }

    fn wall_millis(&self) -> u64 {
        self.0.wall_millis().saturating_add_signed(-HOUR_MILLIS)
    }

    fn system_millis(&self) -> u64 {
        self.0.wall_millis()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<()> {
        self.0.sleep(duration)
    }
}

/// If two rings without writes meet, the younger one gives way.
///
/// The recorded formation time of a cluster's ring must therefore be correct, even if the clock was wrong when the node
/// started.
#[tokio::test]
async fn the_age_of_a_ring_is_the_wall_clock_time_of_its_formation() {
    let before = SystemClock::new().wall_millis();
    let settings = [("node.name", "n1"), ("cluster.bootstrap_wait", "100ms")];
    let dependencies = Dependencies {
        clock: Arc::new(CorrectedClock::default()),
        ..Dependencies::system()
    };
    let node = Node::start(inside::configuration(&settings), dependencies).await;
    let node = node.expect("a node starts");
    let bootstrap = until("the ring is formed", PATIENCE, async || {
        let view = node.view();
        let record = view.member(view.own).and_then(|own| own.record.clone());
        let bootstrap = record.and_then(|record| Bootstrap::from_bytes(&record.attachment));
        bootstrap.ok_or_else(|| "there is none".to_owned())
    })
    .await;
    assert!(bootstrap.formed_millis >= before, "{bootstrap:?} {before}");
}
