//! Atomic updates over all protocols.

use serde_json::json;
use shard_cache_client::{CallOptions, ClientError, Ttl, Update, Value};
use tokio::task::JoinSet;

use crate::harness::{Cluster, PATIENCE, http};

#[tokio::test]
async fn one_client_gets_the_lock_and_every_increment_counts() {
    const CALLERS: usize = 12;
    let cluster = Cluster::shared().await;
    let mut callers = JoinSet::new();
    for caller in 0..CALLERS {
        let client = cluster.client(caller % 3).await;
        callers.spawn(async move {
            let options = CallOptions::default();
            let lock = Update::set(Value::from(caller.to_string())).if_absent();
            let lock = client.update("updates:lock", lock, &options).await;
            let count = client.update("updates:count", Update::add(1), &options);
            let count = count.await.expect("it is counted");
            (caller, lock.expect("the outcome is known"), count.number)
        });
    }
    let responses = callers.join_all().await;
    let holders: Vec<_> = responses
        .iter()
        .filter(|(_, lock, _)| lock.applied)
        .collect();
    let [(holder, held, _)] = &*holders else {
        panic!("{holders:?} hold the lock")
    };
    for (caller, lock, _) in &responses {
        let there = (caller != holder).then(|| Value::from(holder.to_string()));
        assert_eq!(lock.value, there, "{caller}: {lock:?}");
        assert!(lock.token >= held.token, "{lock:?}, {held:?}");
    }
    let mut sums: Vec<_> = responses.iter().filter_map(|(.., sum)| *sum).collect();
    sums.sort_unstable();
    assert_eq!(sums, (1..=CALLERS as i64).collect::<Vec<_>>());
}

#[tokio::test]
async fn concurrent_writes_and_updates_of_the_same_keys_succeed() {
    const ROUNDS: usize = 90;
    /// Maximum number of updates with an unknown outcome. They can occur if a node gets no CPU time between the two
    /// rounds of an update: collecting the owners' promises, and storing the new value.
    const UNDECIDED_MAX: usize = 2;
    let cluster = Cluster::shared().await;
    let mut callers = JoinSet::new();
    for caller in 0..9 {
        let client = cluster.client(caller % 3).await;
        callers.spawn(async move {
            let options = CallOptions {
                timeout: Some(PATIENCE),
                ..CallOptions::default()
            };
            let mut undecided = 0;
            for round in 0..ROUNDS {
                let (key, value) = (format!("updates:same:{}", round % 3), Value::from("1"));
                let update = match (caller / 3, round % 4) {
                    (0, _) => {
                        let set = client.set(&key, value, Ttl::Default, &options);
                        set.await.expect("it is stored");
                        continue;
                    }
                    (1, _) => {
                        let delete = client.delete(&key, &options);
                        delete.await.expect("it is deleted");
                        continue;
                    }
                    (_, 0) => Update::add(1),
                    (_, 1) => Update::touch().ttl(Ttl::Never),
                    (_, 2) => Update::set(value).if_absent(),
                    _ => Update::delete().if_value(value),
                };
                match client.update(&key, update, &options).await {
                    Ok(_) => {}
                    Err(ClientError::Unknown { .. }) => undecided += 1,
                    Err(error) => panic!("{error}"),
                }
            }
            undecided
        });
    }
    let undecided: usize = callers.join_all().await.into_iter().sum();
    assert!(
        undecided <= UNDECIDED_MAX,
        "{undecided} updates are undecided"
    );
}

#[tokio::test]
async fn http_replaces_and_deletes_only_what_was_read() {
    let cluster = Cluster::shared().await;
    let key = "/v1/keys/updates-http";
    let ask =
        async |node: usize, method: &str, query: &str, headers: &[(&str, &str)], body: &str| {
            let (at, target) = (cluster[node].addresses().http, format!("{key}{query}"));
            let response = http::request(at, method, &target, headers, body.as_bytes()).await;
            response.expect("an answer")
        };
    let (absent, any) = ([("if-none-match", "*")], [("if-match", "*")]);
    let missed = ask(0, "PUT", "", &any, "first").await;
    assert_eq!((missed.status, missed.header("etag")), (412, None));
    let first = ask(0, "PUT", "", &absent, "first").await;
    assert_eq!(first.status, 204, "{}", first.text());
    let tag = first.header("etag").expect("an entity tag").to_owned();
    let late = ask(1, "PUT", "", &absent, "second").await;
    assert_eq!(late.status, 412);
    let read = ask(2, "GET", "", &[], "").await;
    assert_eq!((read.status, &*read.text()), (200, "first"));
    // The read may have completed an unfinished update, which gives the value a new version. Use the tag of the read.
    let tag = read.header("etag").map_or(tag, str::to_owned);
    let second = ask(1, "PUT", "", &[("if-match", &tag)], "second").await;
    assert_eq!(second.status, 204, "{}", second.text());
    for (method, tag) in [("PUT", &*tag), ("DELETE", &tag), ("DELETE", "W/\"1\"")] {
        let late = ask(0, method, "", &[("if-match", tag)], "third").await;
        assert_eq!(late.status, 412, "{method} {tag}");
        assert_eq!(late.json()["error"]["reason"], "condition");
        assert!(late.header("etag").is_some_and(|there| there != tag));
    }
    let more = ask(2, "POST", "?append", &[], " and more").await;
    assert_eq!((more.status, &*more.text()), (200, "15"));
    let no_number = ask(2, "POST", "?add=1", &[], "").await;
    assert_eq!(no_number.status, 409);
    assert_eq!(no_number.json()["error"]["reason"], "not_a_number");
    assert_eq!(ask(0, "POST", "?touch&ttl=1h", &[], "").await.status, 204);
    let read = ask(1, "GET", "", &[], "").await;
    assert_eq!(read.text(), "second and more");
    assert!(read.header("x-shardcache-ttl-seconds").is_some());
    assert_eq!(ask(0, "DELETE", "", &any, "").await.status, 204);
    assert_eq!(ask(1, "POST", "?add=-5", &[], "").await.text(), "-5");
    for (query, headers) in [
        ("?add=1&touch", &[][..]),
        ("?add=1&consistency=one", &[]),
        ("?add=1&degrade=yes", &[]),
        ("?append", &[("if-match", "*"), ("if-none-match", "*")]),
    ] {
        let refused = ask(0, "POST", query, headers, "").await;
        assert_eq!(refused.status, 400, "{query}: {}", refused.text());
    }
}

#[tokio::test]
async fn the_command_line_reports_why_an_update_was_not_applied() {
    let cluster = Cluster::shared().await;
    let run = async |node: usize, line: &str| cluster[node].run(line).await;
    run(0, "set updates:cli me --if-absent --ttl 1h")
        .await
        .exits(0);
    let late = run(1, "set updates:cli you --if-absent")
        .await
        .prints(3, "");
    assert!(late.stderr.contains("not applied"), "{late:?}");
    let late = run(2, "set updates:cli you --if-absent -o json").await;
    let there = late.json();
    assert_eq!(
        (late.code, &there["applied"], &there["value"]),
        (3, &json!(false), &json!("me"))
    );
    run(1, "touch updates:cli --if-value you --ttl 2h")
        .await
        .exits(3);
    run(1, "touch updates:cli --if-value me --ttl 2h")
        .await
        .exits(0);
    let read = run(0, "get updates:cli -o json").await.json();
    assert!(
        read["ttl_seconds"]
            .as_f64()
            .is_some_and(|left| left > 3600.0),
        "{read}"
    );
    let version = &read["version"];
    run(2, &format!("set updates:cli 40 --if-version {version}"))
        .await
        .exits(0);
    run(2, &format!("del updates:cli --if-version {version}"))
        .await
        .exits(3);
    run(0, "add updates:cli 5").await.prints(0, "45\n");
    run(1, "add updates:cli -50").await.prints(0, "-5\n");
    run(2, "append updates:cli x").await.prints(0, "3\n");
    let no_number = run(0, "add updates:cli 1").await.prints(3, "");
    assert!(no_number.stderr.contains("64-bit integer"), "{no_number:?}");
    run(1, "del updates:cli --if-value -5x").await.exits(0);
    run(2, "get updates:cli").await.exits(3);
}

#[tokio::test]
async fn an_update_returns_a_large_value() {
    let cluster = Cluster::shared().await;
    let (client, options) = (cluster.client(0).await, CallOptions::default());
    let large = Value::from("v".repeat(1024 * 1024));
    let set = client.set("updates:large", large.clone(), Ttl::Default, &options);
    set.await.expect("it is stored");
    let replace = Update::set(large.clone()).if_value(large.clone());
    let replaced = client.update("updates:large", replace, &options).await;
    let replaced = replaced.expect("it is replaced");
    assert!(replaced.applied && replaced.value.as_ref() == Some(&large));
    let more = client.update("updates:large", Update::append(Value::from("x")), &options);
    let more = more.await.expect("the outcome is known");
    assert_eq!((more.applied, &*more.reason), (false, "too_large"));
}
