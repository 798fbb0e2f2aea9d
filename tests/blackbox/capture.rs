//! What an attacker can read from captured network traffic.

use std::{fs, net::SocketAddr, time::Duration};

use shard_cache_client::{CallOptions, Client, ClientOptions, Consistency, Ttl, Value};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use crate::{
    harness::{
        PATIENCE,
        command::run,
        node::scratch_file,
        relay::{Relay, SharedLink, relayed_pair},
    },
    tls::{answered, certify},
};

const KEY: &str = "a-key-that-is-secret";
const VALUE: &str = "a-value-that-is-secret";
const ZONE: &str = "a-zone-that-is-secret";
const WRITES: u32 = 100;

/// Captures the traffic between two nodes, and between a client and a node. The client authenticates with `token`.
async fn captured(settings: &[(&str, &str)], authority: Option<&str>, token: &str) -> Vec<u8> {
    let settings = [settings, &[("node.zone", ZONE)]].concat();
    let (cluster, relays) = relayed_pair(&SharedLink::new(), &settings).await;
    let entrance = Relay::start(&SharedLink::new()).await;
    entrance.forward_to(cluster[0].addresses().grpc);
    let options = ClientOptions {
        timeout: PATIENCE,
        ..ClientOptions::default()
    };
    let endpoint = entrance.address().to_string();
    let client = match authority {
        Some(authority) => Client::connect_tls(&endpoint, options, authority.as_bytes()).await,
        None => Client::connect(&endpoint, options).await,
    };
    let client = client.expect("the port accepts connections");
    client.authorize(token).expect("it is a token");
    // HTTP/2 compresses headers, so the test could miss a readable token there. The test therefore also sends the token
    // with the Redis command `AUTH`.
    let auth = format!("AUTH shop {token}\r\n");
    let response = match authority {
        Some(authority) => answered(entrance.address(), authority, &auth).await,
        None => answered_plain(entrance.address(), &auth).await,
    };
    assert_eq!(response, "+OK\r\n");
    let call = CallOptions {
        consistency: Consistency::All,
        ..CallOptions::default()
    };
    for _ in 0..WRITES {
        let set = client.set(
            KEY,
            Value::from(VALUE),
            Ttl::After(Duration::from_secs(60)),
            &call,
        );
        set.await.expect("the cluster is healthy");
    }
    let seen = relays.iter().chain([&entrance]).map(Relay::seen);
    seen.collect::<Vec<_>>().concat()
}

async fn answered_plain(port: SocketAddr, sent: &str) -> String {
    let mut stream = TcpStream::connect(port).await.expect("it listens");
    stream.write_all(sent.as_bytes()).await.expect("it is sent");
    let mut response = vec![0; 1024];
    let read = stream.read(&mut response).await.expect("an answer");
    String::from_utf8_lossy(&response[..read]).into_owned()
}

#[tokio::test]
async fn captured_traffic_reveals_no_key_value_zone_or_token() {
    let files = ["secret", "tls.crt", "tls.key", "users.yaml"].map(scratch_file);
    let [secret, certificate, key, users] = files.each_ref().map(|it| it.display().to_string());
    run(&["secret", "new", &secret]).await.exits(0);
    let authority = certify(&files[1], &files[2]);
    let add = ["user", "new", "shop", "--right", "write", "--users", &users];
    let token = run(&add).await.exits(0).stdout.trim().to_owned();
    let is_shown = |seen: &[u8], reported: &str| {
        let reported = reported.as_bytes();
        seen.windows(reported.len()).any(|part| part == reported)
    };
    let all = [KEY, VALUE, ZONE, &token];

    let users = ("security.users_file", users.as_str());
    // In the mode `accept`, nodes send unencrypted traffic. The test avoids the mode `require`, because the test
    // harness queries the nodes' state without a token.
    let open = captured(&[users, ("security.mode", "accept")], None, &token).await;
    assert_eq!(all.map(|reported| is_shown(&open, reported)), [true; 4]);

    let settings = [
        users,
        ("security.secret_file", &secret),
        ("security.certificate_file", &certificate),
        ("security.key_file", &key),
        ("security.mode", "send"),
    ];
    let closed = captured(&settings, Some(&authority), &token).await;
    assert!(closed.len() > WRITES as usize * (KEY.len() + VALUE.len()));
    assert_eq!(all.map(|reported| is_shown(&closed, reported)), [false; 4]);
    for file in files {
        drop(fs::remove_file(file));
    }
}
