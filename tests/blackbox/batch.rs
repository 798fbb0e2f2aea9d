//! Batches: order, results per item, size limits, and fewer messages between nodes.

use std::time::Duration;

use shard_cache_client::{CallOptions, ClientError, Outcome, Read, Ttl, Value};

use crate::harness::{Cluster, Options};

const KEYS: usize = 500;

/// One test covers `set_many`, `get_many` and `delete_many`, because the reads and deletes need the keys that the write
/// has stored.
#[tokio::test]
async fn one_call_writes_reads_or_deletes_many_keys() {
    let cluster = Cluster::start(3, Options::default()).await;
    let clients = cluster.clients().await;
    let names: Vec<String> = (0..KEYS).map(|place| format!("key-{place}")).collect();
    let keys: Vec<&str> = names.iter().map(String::as_str).collect();
    let value = |place: usize| Value::from(format!("value-{place}"));
    let ttl = |place: usize| match place % 2 {
        0 => Ttl::Never,
        _ => Ttl::After(Duration::from_hours(1)),
    };
    let values = (0..KEYS).map(|place| (names[place].clone(), value(place), ttl(place)));
    let mut values: Vec<_> = values.collect();
    // If a key occurs twice, its last value wins.
    values.push(("key-0".to_owned(), Value::from("last"), Ttl::Never));
    // An invalid item does not affect the others.
    values.insert(7, (String::new(), value(0), Ttl::Never));

    let batches = || cluster.sum(&[0, 1, 2], "shardcache_link_batches_total", &[]);
    let before = batches().await;
    let written = clients[0]
        .set_many(values, &CallOptions::default())
        .await
        .expect("an answer");
    let batched = batches().await - before;

    assert_eq!(written.len(), KEYS + 2);
    for (place, one) in written.iter().enumerate() {
        match one {
            Err(ClientError::Rejected { message, .. }) if place == 7 => {
                assert!(message.contains("key is empty"), "{message}");
            }
            Ok(written) if place != 7 => assert!(written.stored >= 2),
            other => panic!("item {place}: {other:?}"),
        }
    }
    // Without batching, each key would need a message to each of the two other owners: at least `2 * KEYS` in total.
    assert!(batched < KEYS as u64, "{batched} messages between nodes");

    let mut asked = keys.clone();
    asked.push("absent");
    let read = clients[1]
        .get_many(&asked, &CallOptions::default())
        .await
        .expect("an answer");
    for (place, one) in read.into_iter().enumerate() {
        let hit = one.expect("a healthy cluster answers").hit;
        let Some(hit) = hit else {
            assert_eq!(place, KEYS, "only the absent key is missed");
            continue;
        };
        let expected = if place == 0 {
            Value::from("last")
        } else {
            value(place)
        };
        assert_eq!(hit.value, expected);
        assert_eq!(hit.expires_in.is_some(), place % 2 == 1, "key {place}");
    }

    let deleted = clients[2]
        .delete_many(&asked, &CallOptions::default())
        .await
        .expect("an answer");
    let found = deleted
        .into_iter()
        .map(|one| one.expect("a healthy cluster deletes").found);
    assert_eq!(found.filter(|found| *found).count(), KEYS);
    let read = clients[0]
        .get_many(&keys, &CallOptions::default())
        .await
        .expect("an answer");
    assert!(
        read.into_iter()
            .all(|one| one.expect("an answer").hit.is_none())
    );
}

#[tokio::test]
async fn any_node_reports_whether_keys_exist() {
    let cluster = Cluster::start(3, Options::default()).await;
    let clients = cluster.clients().await;
    let (options, value) = (CallOptions::default(), Value::from("v".repeat(100_000)));
    let set = clients[0].set("there", value, Ttl::Never, &options);
    set.await.expect("a healthy cluster stores it");
    for client in &clients {
        assert!(client.exists("there", &options).await.expect("an answer"));
        let many = client.exists_many(&["absent", "there"], &options).await;
        let many = many.expect("an answer").into_iter();
        let many: Vec<bool> = many.map(|one| one.expect("an answer")).collect();
        assert_eq!(many, [false, true]);
    }
    let deleted = clients[1].delete("there", &options).await;
    assert!(deleted.expect("a healthy cluster deletes").found);
    assert!(
        !clients[2]
            .exists("there", &options)
            .await
            .expect("an answer")
    );
}

#[tokio::test]
async fn batches_and_their_responses_are_limited_and_errors_name_the_limit() {
    let options = Options::default()
        .setting("server.limits.max_batch_items", 10)
        .setting("server.limits.max_batch_bytes", "64KiB");
    let cluster = Cluster::start(1, options).await;
    let client = cluster.client(0).await;
    let refused = |result: Result<Vec<_>, ClientError>| match result {
        Err(error @ ClientError::Rejected { .. }) => error.to_string(),
        other => panic!("{other:?}"),
    };
    let none = refused(client.get_many(&[], &CallOptions::default()).await);
    assert!(none.contains("0 items: 1 to 10"), "{none}");
    let many = refused(client.get_many(&["k"; 11], &CallOptions::default()).await);
    assert!(many.contains("11 items: 1 to 10"), "{many}");
    let large = |name: &str| (name.to_owned(), Value::from("v".repeat(20_000)), Ttl::Never);
    let too_much = client
        .set_many(
            ["a", "b", "c", "d"].map(large).into(),
            &CallOptions::default(),
        )
        .await;
    match too_much {
        Err(error @ ClientError::Rejected { .. }) => {
            assert!(error.to_string().contains("at most 65536"), "{error}");
            assert_eq!(error.outcome(), Outcome::NotApplied);
        }
        other => panic!("{other:?}"),
    }
    for pair in [["a", "b"], ["c", "d"]] {
        let written = client
            .set_many(pair.map(large).into(), &CallOptions::default())
            .await;
        assert!(written.expect("an answer").iter().all(Result::is_ok));
    }
    let read = client
        .get_many(&["a", "b", "c", "d"], &CallOptions::default())
        .await;
    let read = read.expect("an answer");
    assert!(
        read[..3]
            .iter()
            .all(|one| one.as_ref().is_ok_and(|read| read.hit.is_some()))
    );
    let left = read[3]
        .as_ref()
        .expect_err("the answer is full")
        .to_string();
    assert!(left.contains("would exceed 65536 bytes"), "{left}");
}

/// A node that is the only owner encodes a batch directly from its store.
#[tokio::test]
async fn a_batch_returns_what_single_reads_return() {
    let cluster = Cluster::start(1, Options::default()).await;
    let (client, call) = (cluster.client(0).await, CallOptions::default());
    let hour = Ttl::After(Duration::from_hours(1));
    let values = [
        ("text", Value::from("Grüße".repeat(50)), hour),
        ("bytes", Value::Bytes(vec![0x80, 0].into()), Ttl::Never),
        ("empty", Value::from(""), Ttl::Never),
        ("deleted", Value::from("v"), Ttl::Never),
        ("large", Value::from("v".repeat(100_000)), hour),
    ];
    for (key, value, ttl) in values {
        client.set(key, value, ttl, &call).await.expect("stored");
    }
    client.delete("deleted", &call).await.expect("deleted");
    let keys = [
        "text", "bytes", "empty", "deleted", "absent", "text", "large",
    ];
    let shown = |read: Read| {
        (
            read.version,
            read.hit.map(|it| (it.value, it.expires_in.is_some())),
        )
    };
    for keys in [&keys[..6], &keys] {
        let batch = client.get_many(keys, &call).await.expect("an answer");
        assert_eq!(batch.len(), keys.len());
        for (key, read) in keys.iter().zip(batch) {
            let single = client.get(key, &call).await.expect("an answer");
            assert_eq!(shown(read.expect("a result")), shown(single), "{key}");
        }
    }
}
