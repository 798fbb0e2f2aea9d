//! Requests with `explain`, whose response describes how the node executed them. The tests check how the explanation
//! shows an owner that has crashed or hangs, before gossip has declared it down. `tests/timings` checks the reported
//! durations.

use std::time::Duration;

use shard_cache_client::{
    CallOptions, Client, ClientError, Consistency, Explain, Explained, OwnerAnswer, ReplicaRequest,
    Ttl, Value,
};

use crate::harness::{Cluster, NodeProcess, Options, PATIENCE, met, until};

const KEY: &str = "explained";
/// Deadline of the write that waits for a frozen (SIGSTOP) owner.
const DEADLINE: Duration = Duration::from_secs(2);

/// Returns the response and its explanation.
fn with_explanation<T>(explained: Explained<T>) -> (T, Explain) {
    let answer = explained.outcome.expect("an answer");
    (answer, explained.explain.expect("it was asked for"))
}

async fn set(client: &Client, options: &CallOptions) -> Explain {
    let value = Value::from("v");
    let set = client.set_explained(KEY, value, Ttl::Default, options);
    let (written, explain) = with_explanation(set.await);
    assert!(written.stored >= 2);
    check(&explain);
    explain
}

async fn get(client: &Client) -> Explain {
    let options = CallOptions::default();
    let get = client.get_explained(KEY, &options);
    let (read, explain) = with_explanation(get.await);
    assert_eq!(read.hit.map(|hit| hit.value), Some(Value::from("v")));
    check(&explain);
    explain
}

/// Checks what every explanation contains: three owners in order of their rendezvous scores, requests to some of them,
/// and stages whose durations add up to the total.
fn check(explain: &Explain) {
    assert_eq!(explain.coordinator, "n1");
    assert!(explain.needed >= 2 && explain.number > 0, "{explain:?}");
    assert!(explain.root != 0 && explain.configuration != 0 && explain.ring_hash.len() == 16);
    assert_eq!(explain.owners.len(), 3, "{explain:?}");
    let scores: Vec<u64> = explain.owners.iter().map(|owner| owner.score).collect();
    assert!(scores.is_sorted_by(|a, b| a > b), "{explain:?}");
    assert!(explain.requests.len() >= 2, "{explain:?}");
    for request in &explain.requests {
        assert_eq!(request.local, request.node == "n1");
        assert!(request.sent_micros <= explain.total_micros, "{explain:?}");
        if let Some(answered) = request.answered_micros {
            assert!((request.sent_micros..=explain.total_micros).contains(&answered));
        }
        if request.answer == "ok" {
            assert!(
                request.version.is_some() && request.full == Some(true),
                "{explain:?}"
            );
        }
    }
    let names: Vec<&str> = explain
        .stages
        .iter()
        .map(|stage| stage.name.as_str())
        .collect();
    assert_eq!(names[..3], ["admission", "plan", "quorum"], "{explain:?}");
    assert_eq!(names.last(), Some(&"answer"));
    let sum: u64 = explain.stages.iter().map(|stage| stage.micros).sum();
    assert_eq!(sum, explain.total_micros, "{explain:?}");
}

/// Settings with which gossip takes long to declare a node down, and each read asks other owners.
fn patient() -> Options {
    Options::default()
        .setting("server.gossip.profile", "wan")
        .setting("client.quorum.reads", "quorum")
}

fn owner<'a>(explain: &'a Explain, node: &str) -> &'a OwnerAnswer {
    let mut owners = explain.owners.iter();
    owners.find(|owner| owner.node == node).expect("an owner")
}

fn request<'a>(explain: &'a Explain, node: &str) -> Option<&'a ReplicaRequest> {
    let mut requests = explain.requests.iter();
    requests.find(|request| request.node == node)
}

/// Returns two peers of n1: the peer that n1 asks first in a read, and the peer that it does not ask.
async fn preferred(client: &Client) -> (String, String) {
    let explain = get(client).await;
    let peers = explain.requests.iter().filter(|request| !request.local);
    let asked = peers.map(|request| request.node.clone()).next();
    let asked = asked.expect("a quorum is more than one");
    let other = if asked == "n2" { "n3" } else { "n2" };
    (asked, other.to_owned())
}

#[tokio::test]
async fn the_explanation_shows_a_killed_owner_its_hint_and_its_replacement() {
    let mut cluster = Cluster::start(3, patient()).await;
    let client = cluster.client(0).await;
    let options = CallOptions::default();
    let well = set(&client, &options).await;
    assert_eq!(well.requests.len(), 3, "{well:?}");
    let is_well = |request: &ReplicaRequest| request.hint.is_empty() || request.answer == "pending";
    assert!(well.requests.iter().all(is_well), "{well:?}");
    let what = "the killed owner is the one that the read prefers";
    let (dead, other, read) = until(what, PATIENCE, async || {
        let (dead, other) = preferred(&client).await;
        let index = if dead == "n2" { 1 } else { 2 };
        cluster[index].kill9();
        let read = get(&client).await;
        if request(&read, &dead).is_some() || owner(&read, &dead).link == "down" {
            return Ok((dead, other, read));
        }
        // A read asks the peer with the shorter round trip. That peer has changed after the read in `preferred`, so n1
        // did not ask the killed node. Try again.
        cluster[index].restart().await;
        cluster.wait_until_safe().await;
        Err(format!("{read:?}"))
    })
    .await;
    let written = set(&client, &options).await;

    // Gossip has not declared the node down yet: the request itself has detected the failure.
    for explain in [&read, &written] {
        assert_ne!(owner(explain, &dead).liveness, "down", "{explain:?}");
    }
    let failed = owner(&written, &dead);
    assert!(
        ["unreachable", "pending"].contains(&failed.answer.as_str()),
        "{written:?}"
    );
    let failed = request(&written, &dead).expect("all owners are asked to write");
    assert!(
        ["kept", "due"].contains(&failed.hint.as_str()),
        "{written:?}"
    );
    for node in ["n1", other.as_str()] {
        let stored = request(&written, node).expect("all owners are asked to write");
        assert_eq!(
            (stored.answer.as_str(), stored.hint.as_str()),
            ("ok", ""),
            "{written:?}"
        );
    }

    // If the link (n1's connection) to the killed owner broke before the read, the read asked the surviving peer from
    // the start. Otherwise the read asked that peer when the link broke.
    let answered = request(&read, &other).expect("the replacement");
    assert_eq!(answered.answer, "ok", "{read:?}");
    let failed = owner(&read, &dead);
    let is_told = ["unreachable", "pending"].contains(&failed.answer.as_str());
    assert!(is_told, "{read:?}");
    if request(&read, &dead).is_some() {
        assert_ne!(answered.choice, "first", "{read:?}");
    } else {
        assert_eq!(failed.link, "down", "{read:?}");
    }

    assert_hint_is_shown(&cluster[0], &dead).await;
}

/// Checks that JSON output and tables show the hint for the node `dead`.
///
/// Once the coordinator knows that its connection to `dead` is broken, it stores the hint before it responds.
async fn assert_hint_is_shown(node: &NodeProcess, dead: &str) {
    until("the hint is kept at once", PATIENCE, async || {
        let with_explanation = node.run(&format!("set {KEY} v --explain -o json")).await;
        let with_explanation = with_explanation.exits(0);
        let requests = with_explanation.json()["explain"]["requests"].clone();
        let mut requests = requests.as_array().expect("a list").iter();
        let is_kept = requests.any(|request| {
            request["node"] == dead
                && request["answer"] == "unreachable"
                && request["hint"] == "kept"
        });
        met(is_kept, with_explanation.stdout)
    })
    .await;
    assert!(node.figure("shardcache_hints_pending", &[]).await > 0);
    let with_explanation = node.run(&format!("set {KEY} v --explain")).await;
    with_explanation.says(&["STAGE", "quorum", "total", "unreachable", "kept", dead]);
    let with_explanation = node.run(&format!("get {KEY} --explain")).await.exits(0);
    assert!(
        with_explanation.stdout.starts_with("v\n"),
        "{}",
        with_explanation.stdout
    );
    with_explanation.says(&["OWNER", "ASKED", "STAGE", "unreachable", dead]);
}

#[tokio::test]
async fn the_explanation_shows_a_frozen_owner_the_hedge_and_the_hint() {
    let options = patient().setting("client.hedging.ratio", 1);
    let cluster = Cluster::start(3, options).await;
    let client = cluster.client(0).await;
    set(&client, &CallOptions::default()).await;
    // A write at `ALL` with `degrade` waits for the frozen owner until shortly before its deadline, and then succeeds
    // without that owner.
    let all = CallOptions {
        consistency: Consistency::All,
        degrade: true,
        timeout: Some(DEADLINE),
    };
    let what = "a read is hedged, and a write is answered before the deadline";
    let (frozen, other, explained) = until(what, PATIENCE, async || {
        let (frozen, other) = preferred(&client).await;
        let index = if frozen == "n2" { 1 } else { 2 };
        cluster[index].freeze();
        let read = get(&client).await;
        let failed = owner(&read, &frozen).answer.as_str() == "pending";
        let next = request(&read, &other);
        let hedged = next.is_some_and(|next| next.choice == "hedge" && next.answer == "ok");
        let why = if failed && hedged {
            let write = client
                .set_explained(KEY, Value::from("v"), Ttl::Default, &all)
                .await;
            match write.outcome {
                // The node responds shortly before the client's deadline. On a busy machine, the deadline can pass
                // first.
                Err(ClientError::DeadlineExceeded { message }) => message,
                _ => return Ok((frozen, other, with_explanation(write))),
            }
        } else {
            // A read asks the peer with the shorter round trip. That peer has changed after the read in `preferred`, so
            // n1 did not ask the frozen node. Try again.
            format!("{read:?}")
        };
        cluster[index].thaw();
        cluster.wait_until_ready().await;
        Err(why)
    })
    .await;
    let (written, explain) = explained;
    assert!(written.degraded && explain.needed == 3, "{explain:?}");
    check(&explain);
    let silent = request(&explain, &frozen).expect("all owners are asked");
    // The connection to a peer counts as broken after 2 s without a response, and the deadline is 2 s as well. The
    // frozen owner can therefore appear as `pending` or as `unreachable`.
    let is_told = ["pending", "unreachable"].contains(&silent.answer.as_str());
    assert!(is_told && silent.hint == "kept", "{explain:?}");
    assert_eq!(
        request(&explain, &other)
            .expect("all owners are asked")
            .answer,
        "ok"
    );
}

#[tokio::test]
async fn the_explanation_of_a_miss_has_its_cause_at_every_owner_that_responded() {
    const KEY: &str = "explain:missed";
    let cluster = Cluster::shared().await;
    let client = cluster.client(0).await;
    let all = CallOptions {
        consistency: Consistency::All,
        ..CallOptions::default()
    };
    let causes = async || {
        let get = client.get_explained(KEY, &all);
        let (read, explain) = with_explanation(get.await);
        assert!(read.hit.is_none());
        let requests = explain.requests.into_iter();
        let read = requests.filter(|request| request.purpose == "read");
        let causes: Vec<_> = read.map(|request| (request.answer, request.miss)).collect();
        causes
    };
    let of = |cause: &str| vec![("miss".to_owned(), cause.to_owned()); 3];
    assert_eq!(causes().await, of("not_seen"));
    let short = Ttl::After(Duration::from_millis(1));
    let set = client.set(KEY, Value::from("v"), short, &all).await;
    let written = set.expect("stored");
    until("it expires", PATIENCE, async || {
        let read = client.get(KEY, &all).await.expect("all answer");
        assert_eq!(read.version, Some(written.version));
        read.hit
            .is_none()
            .then_some(())
            .ok_or("still there".to_owned())
    })
    .await;
    assert_eq!(causes().await, of("expired"));
    let (deleted, explain) = with_explanation(client.delete_explained(KEY, &all).await);
    assert!(!deleted.found && explain.requests.len() == 3);
    assert_eq!(causes().await, of("deleted"));
}

#[tokio::test]
async fn a_failed_request_is_explained() {
    // The node times out long before the client, so that its response always arrives.
    let options = patient()
        .setting("server.limits.request_timeout", "500ms")
        .setting("server.limits.max_request_timeout", "500ms");
    let mut cluster = Cluster::start(3, options).await;
    let client = cluster.client(0).await;

    // First case: the node has sent requests to the owners, but too few of them respond.
    let what = "the request reaches its deadline before the links to frozen nodes break";
    let explain = until(what, PATIENCE, async || {
        cluster.wait_until_ready().await;
        cluster[1].freeze();
        cluster[2].freeze();
        let options = CallOptions::default();
        let set = client.set_explained(KEY, Value::from("v"), Ttl::Default, &options);
        let Explained { outcome, explain } = set.await;
        cluster[1].thaw();
        cluster[2].thaw();
        match outcome {
            Err(ClientError::DeadlineExceeded { .. }) => Ok(explain.expect("it was asked for")),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    check(&explain);
    for node in ["n2", "n3"] {
        let silent = request(&explain, node).expect("all owners are asked");
        assert_ne!(silent.answer, "ok", "{explain:?}");
    }

    // Second case: the node knows that too few owners are reachable, and sends no request.
    cluster[1].kill9();
    cluster[2].kill9();
    until("the links are known to be down", PATIENCE, async || {
        let refused = cluster[0]
            .run(&format!("get {KEY} --explain -o json"))
            .await;
        let is_refused = refused.code == 5 && refused.stderr.contains("no_quorum");
        is_refused.then_some(()).ok_or(format!("{refused:?}"))?;
        let owners = refused.json()["explain"]["owners"].clone();
        let owners = owners.as_array().expect("a list").iter();
        let away =
            owners.filter(|owner| owner["answer"] == "unreachable" && owner["link"] == "down");
        assert_eq!(away.count(), 2, "{refused:?}");
        Ok(())
    })
    .await;
}
