//! A cache in front of a database: fill tokens, stale values, deletes by prefix, and counters of a window.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use shard_cache_client::{CallOptions, LoadOptions, Ttl, Update, Value};
use shard_cache_proto::cache::{
    self as pb, cache_service_client::CacheServiceClient, get_result, set_item, set_result,
};
use tokio::{sync::Semaphore, task::JoinSet};
use tonic::{Code, Request, transport::Channel};

use crate::harness::{Cluster, NodeProcess, Options, PATIENCE, http, met, until};

const LONG: Duration = Duration::from_mins(10);

async fn send(node: &NodeProcess, method: &str, target: &str, body: &str) -> http::Response {
    let target = format!("/v1/keys{target}&timeout=30s");
    let headers = [("content-type", "text/plain")];
    let response = http::request(
        node.addresses().http,
        method,
        &target,
        &headers,
        body.as_bytes(),
    );
    response.await.expect("a response")
}

/// Stores a value over HTTP, and returns the status.
pub(crate) async fn put(node: &NodeProcess, key: &str, query: &str, value: &str) -> u16 {
    send(node, "PUT", &format!("/{key}?{query}"), value)
        .await
        .status
}

/// Waits until a key needs a fill, and returns its token.
pub(crate) async fn token_of(node: &NodeProcess, key: &str) -> String {
    until("a token", PATIENCE, async || {
        let read = send(node, "GET", &format!("/{key}?fill&token_ttl=10m"), "").await;
        let token = read.header("x-shardcache-fill-token").map(str::to_owned);
        token.ok_or(read.text())
    })
    .await
}

async fn grpc(node: &NodeProcess) -> CacheServiceClient<Channel> {
    let client = CacheServiceClient::connect(format!("http://{}", node.addresses().grpc));
    client.await.expect("a connection")
}

fn patient<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(PATIENCE);
    request
}

fn options() -> Options {
    Options::default().setting("server.limits.max_request_timeout", "2m")
}

/// Waits until this many reads wait for fills.
async fn await_waiters(cluster: &Cluster, nodes: &[usize], count: u64) {
    until("waiting reads", PATIENCE, async || {
        let waiters = cluster.sum(nodes, "shardcache_fill_waiters", &[]).await;
        met(waiters == count, waiters)
    })
    .await;
}

async fn many_callers_read_the_database_once(nodes: usize) {
    const CALLERS: usize = 150;
    let cluster = Cluster::start(nodes, options()).await;
    let (clients, loads, database) = (
        cluster.clients().await,
        Arc::new(AtomicUsize::new(0)),
        Arc::new(Semaphore::new(0)),
    );
    let mut callers = JoinSet::new();
    for client in clients.into_iter().cycle().take(CALLERS) {
        let (loads, database) = (Arc::clone(&loads), Arc::clone(&database));
        callers.spawn(async move {
            let options = LoadOptions {
                token_ttl: LONG,
                wait: PATIENCE,
                ..LoadOptions::default()
            };
            let load = || async {
                loads.fetch_add(1, Relaxed);
                database.acquire().await.map(|_| Value::from("row"))
            };
            client.get_or_load("row", &options, load).await
        });
    }
    let all = Vec::from_iter(0..nodes);
    await_waiters(&cluster, &all, CALLERS as u64 - 1).await;
    database.add_permits(CALLERS);
    for loaded in callers.join_all().await {
        let loaded = loaded.expect("the database answers");
        assert!(loaded.cache_error.is_none(), "{loaded:?}");
        assert_eq!(loaded.value, Value::from("row"));
    }
    assert_eq!(loads.load(Relaxed), 1);
}

#[tokio::test]
async fn many_callers_of_three_nodes_read_the_database_once() {
    many_callers_read_the_database_once(3).await;
}

#[tokio::test]
async fn many_callers_of_five_nodes_read_the_database_once() {
    many_callers_read_the_database_once(5).await;
}

#[tokio::test]
async fn a_fill_survives_the_node_that_has_granted_its_token() {
    let mut cluster = Cluster::start(3, options()).await;
    cluster.wait_until_safe().await;
    let token = token_of(&cluster.nodes()[0], "row").await;
    let client = cluster.client(1).await;
    let waiter = tokio::spawn(async move {
        let options = LoadOptions {
            wait: PATIENCE,
            ..LoadOptions::default()
        };
        client
            .get_or_load("row", &options, || async { Err("a second load") })
            .await
    });
    await_waiters(&cluster, &[1], 1).await;
    cluster[0].kill9();
    assert_eq!(
        put(
            &cluster.nodes()[2],
            "row",
            &format!("fill_token={token}"),
            "loaded"
        )
        .await,
        204
    );
    let loaded = waiter.await.expect("no panic");
    assert_eq!(loaded.map(|it| it.value), Ok(Value::from("loaded")));
}

#[tokio::test]
async fn a_waiter_gets_the_next_token_if_the_holder_gives_up_or_dies() {
    let cluster = Cluster::start(3, options()).await;
    let [first, second, third] = cluster.nodes() else {
        panic!("three nodes")
    };
    let token = token_of(first, "row").await;
    let give_up = async {
        await_waiters(&cluster, &[1], 1).await;
        send(first, "DELETE", &format!("/row?fill_token={token}"), "")
            .await
            .status
    };
    let (next, status) = tokio::join!(
        send(second, "GET", "/row?fill&token_ttl=100ms", ""),
        give_up
    );
    assert_eq!((next.status, status), (404, 204));
    let late = next.header("x-shardcache-fill-token").expect("a token");
    let last = token_of(third, "row").await;
    assert_eq!(
        put(first, "row", &format!("fill_token={token}"), "given up").await,
        412
    );
    assert_eq!(
        put(first, "row", &format!("fill_token={late}"), "late").await,
        204
    );
    assert_eq!(
        put(first, "row", &format!("fill_token={last}"), "second").await,
        412
    );
    assert_eq!(put(first, "other", "fill_token=0", "no token").await, 412);
}

#[tokio::test]
async fn only_reads_that_accept_stale_values_get_an_invalidated_one() {
    let cluster = Cluster::shared().await;
    let [first, second, third] = cluster.nodes() else {
        panic!("three nodes")
    };
    put(first, "fills:stale", "", "old").await;
    send(first, "DELETE", "/fills:stale?keep_stale=1h", "").await;
    let read = async |node, query: &str| {
        let read = send(node, "GET", &format!("/fills:stale?{query}"), "").await;
        let has = |name| read.header(name).is_some_and(|it| it != "false");
        let value = (read.status == 200).then(|| read.text());
        (
            value,
            has("x-shardcache-stale"),
            has("x-shardcache-fill-token"),
        )
    };
    let old = || Some("old".to_owned());
    assert_eq!(
        read(first, "fill&accept_stale&token_ttl=10m").await,
        (old(), true, true)
    );
    assert_eq!(
        read(second, "fill&accept_stale").await,
        (old(), true, false)
    );
    assert_eq!(read(third, "fill&wait=0s").await, (None, false, false));
    assert_eq!(read(third, "").await, (None, false, false));
    send(first, "DELETE", "/fills:stale?", "").await;
    assert_eq!(read(second, "fill&accept_stale").await, (None, false, true));
}

#[tokio::test]
async fn two_calls_fill_a_hundred_misses_and_a_batch_with_a_token_does_not_wait() {
    let cluster = Cluster::shared().await;
    let keys = Vec::from_iter((0..100).map(|it| format!("fills:batch:{it}")));
    let mut client = grpc(&cluster.nodes()[0]).await;
    let get = async |client: &mut CacheServiceClient<Channel>, keys: Vec<String>| {
        let fill = Some(pb::Fill {
            token_ttl: Some(pb::Ttl {
                seconds: 600,
                nanos: 0,
            }),
            ..pb::Fill::default()
        });
        let request = patient(pb::GetManyRequest {
            keys,
            fill,
            ..Default::default()
        });
        let results = client
            .get_many(request)
            .await
            .expect("a response")
            .into_inner()
            .results;
        Vec::from_iter(results.into_iter().map(|it| match it.result {
            Some(get_result::Result::Response(response)) => response,
            other => panic!("{other:?}"),
        }))
    };
    let misses = get(&mut client, keys.clone()).await;
    let overlapping = get(
        &mut client,
        vec![keys[0].clone(), "fills:batch:other".to_owned()],
    )
    .await;
    assert_eq!(
        Vec::from_iter(overlapping.iter().map(|it| it.fill_token != 0)),
        [false, true]
    );
    send(&cluster.nodes()[1], "DELETE", "/fills:batch:7?", "").await;
    let items = keys.iter().zip(misses).map(|(key, miss)| pb::SetItem {
        key: key.clone(),
        data: Some(set_item::Data::Value("row".to_owned())),
        fill_token: Some(miss.fill_token),
        ..Default::default()
    });
    let request = patient(pb::SetManyRequest {
        items: items.collect(),
        ..Default::default()
    });
    let stored = client
        .set_many(request)
        .await
        .expect("a response")
        .into_inner()
        .results;
    let is_applied = |it: &pb::SetResult| matches!(&it.result, Some(set_result::Result::Response(it)) if it.applied());
    assert_eq!(
        Vec::from_iter((0..100).filter(|it| !is_applied(&stored[*it]))),
        [7]
    );
    let hits = get(&mut client, keys).await;
    assert_eq!(
        Vec::from_iter((0..100).filter(|it| !hits[*it].found())),
        [7]
    );
    // A fill has the default time to live, and not that of its token.
    assert!(
        hits[0].ttl.is_some_and(|it| it.seconds > 1000),
        "{:?}",
        hits[0]
    );
}

#[tokio::test]
async fn a_delete_by_prefix_removes_values_stale_values_and_tokens() {
    let cluster = Cluster::start(5, options()).await;
    let (node, client, call) = (
        &cluster.nodes()[0],
        cluster.client(1).await,
        CallOptions::default(),
    );
    let names = (0..2500)
        .map(|it| format!("user:{it}"))
        .chain(["users".to_owned()]);
    for some in Vec::from_iter(names.map(|it| (it, Value::from("row"), Ttl::Default))).chunks(1000)
    {
        let stored = client
            .set_many(some.to_vec(), &call)
            .await
            .expect("a response");
        assert!(stored.iter().all(Result::is_ok));
    }
    client
        .invalidate("user:0", LONG, &call)
        .await
        .expect("it is invalidated");
    let token = token_of(node, "user:loading").await;
    let patient = CallOptions {
        timeout: Some(PATIENCE),
        ..call
    };
    assert_eq!(
        client
            .delete_prefix("user:", &patient)
            .await
            .expect("it ends"),
        2499
    );
    assert_eq!(
        put(node, "user:loading", &format!("fill_token={token}"), "row").await,
        412
    );
    assert_eq!(
        send(node, "GET", "/user:0?fill&accept_stale", "")
            .await
            .status,
        404
    );
    let (mut scan, mut left) = (client.scan("", &call), BTreeSet::new());
    while let Some(keys) = scan.next_page().await.expect("a page") {
        left.extend(keys);
    }
    assert_eq!(left, BTreeSet::from(["users".to_owned()]));
    assert_eq!(send(node, "DELETE", "?prefix=", "").await.status, 400);
    assert_eq!(
        send(node, "DELETE", "?prefix=u", "").await.json()["deleted"],
        1
    );
}

#[tokio::test]
async fn a_counter_gets_its_initial_ttl_only_when_it_is_created() {
    let cluster = Cluster::shared().await;
    let (client, call) = (cluster.client(0).await, CallOptions::default());
    let hours = |hours| Duration::from_hours(hours);
    let first = client.update(
        "fills:window",
        Update::add(1).initial_ttl(Ttl::After(hours(5))),
        &call,
    );
    assert!(first.await.expect("it is counted").ttl > Some(hours(4)));
    let second = send(
        &cluster.nodes()[1],
        "POST",
        "/fills:window?add=1&initial_ttl=9h",
        "",
    )
    .await;
    let left: u64 = second
        .header("x-shardcache-ttl-seconds")
        .expect("a ttl")
        .parse()
        .expect("seconds");
    assert_eq!((second.text(), left.div_ceil(3600)), ("2".to_owned(), 5));
}

#[tokio::test]
async fn invalid_fills_name_their_fields() {
    let cluster = Cluster::shared().await;
    let node = &cluster.nodes()[0];
    for (method, query, named) in [
        (
            "GET",
            "fill&token_ttl=11m",
            "token_ttl: 660s; expected 1ms to 600s",
        ),
        ("GET", "fill&consistency=one", "consistency ONE"),
        ("GET", "accept_stale", "need fill"),
        ("PUT", "fill", "fill is only allowed for GET"),
        ("PUT", "stale_after=20years", "stale_after: "),
        ("POST", "add=1&ttl=1s&initial_ttl=1s", "initial_ttl: "),
    ] {
        let refused = send(node, method, &format!("/fills:invalid?{query}"), "").await;
        assert_eq!(refused.status, 400, "{query}");
        assert!(refused.text().contains(named), "{}", refused.text());
    }
    let request = pb::GetRequest {
        key: "fills:invalid".to_owned(),
        fill: Some(pb::Fill {
            wait: Some(pb::Ttl {
                seconds: -1,
                nanos: 0,
            }),
            ..pb::Fill::default()
        }),
        ..Default::default()
    };
    let refused = grpc(node)
        .await
        .get(request)
        .await
        .expect_err("a negative wait");
    assert_eq!(refused.code(), Code::InvalidArgument);
    assert!(refused.message().starts_with("wait: -1 s"), "{refused}");
}

#[tokio::test]
async fn a_waiter_that_has_disconnected_takes_no_token() {
    let options = Options::default().setting("server.limits.max_request_timeout", "10m");
    let cluster = Cluster::start(1, options).await;
    let (node, address) = (&cluster[0], cluster[0].addresses().http);
    let waiters = async |wanted| {
        let count = node.metric("shardcache_fill_waiters", &[]).await?;
        (count == wanted)
            .then_some(())
            .ok_or(format!("{count} waiters"))
    };
    let granted = http::get(address, "/v1/keys/k?fill&token_ttl=10m").await;
    assert!(
        granted
            .expect("a response")
            .header("x-shardcache-fill-token")
            .is_some()
    );
    let mut waiter = http::PersistentConnection::open(address).await;
    waiter
        .send("GET /v1/keys/k?fill&wait=10m HTTP/1.1\r\nHost: localhost\r\n\r\n")
        .await;
    until("the client waits", PATIENCE, async || waiters(1).await).await;
    waiter.close_half().await;
    assert_eq!(waiter.response().await.status, 404);
    assert_eq!(waiters(0).await, Ok(()));
}

#[tokio::test]
async fn a_prefix_that_is_no_text_deletes_nothing() {
    let cluster = Cluster::shared().await;
    let response = http::request(
        cluster[0].addresses().http,
        "DELETE",
        "/v1/keys?prefix=%ff",
        &[],
        b"",
    )
    .await;
    assert_eq!(response.expect("a response").status, 400);
}
