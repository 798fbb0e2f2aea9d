//! Users and their permissions, over all protocols.

use std::{fs, path::PathBuf};

use shard_cache_client::{CallOptions, Client, ClientError, ClientOptions, Ttl, Value};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use crate::{
    harness::{
        LaunchOptions, NodeProcess, PATIENCE,
        command::run,
        http::{self, Response},
        met,
        node::scratch_file,
        until,
    },
    resp::Connection,
};

/// A single node with the users `shop`, `root` and `watch`, and their tokens.
struct Secured {
    node: NodeProcess,
    file: PathBuf,
    shop: String,
    root: String,
    watch: String,
}

impl Secured {
    async fn start() -> Self {
        let file = scratch_file("users.yaml");
        let users = file.display().to_string();
        let add = async |words: &str| {
            let words = ["user", "new", "--users", &users]
                .into_iter()
                .chain(words.split(' '));
            let added = run(&words.collect::<Vec<_>>()).await.exits(0);
            added.stdout.trim().to_owned()
        };
        let shop = add("shop --right read,write --prefix shop:").await;
        let root = add("root --right admin").await;
        let watch = add("watch").await;
        let node = LaunchOptions::new("n1", 1)
            .setting("cluster.bootstrap_wait", "100ms")
            .setting("security.users_file", &users)
            .start()
            .await;
        let secured = Self {
            node,
            file,
            shop,
            root,
            watch,
        };
        let ready = async || {
            let response = secured.node.http("/readyz").await?;
            met(response.status == 200, response.text())
        };
        until("the node is ready", PATIENCE, ready).await;
        secured
    }

    async fn client(&self, token: Option<&str>) -> Client {
        let endpoint = self.node.addresses().grpc.to_string();
        let options = ClientOptions {
            timeout: PATIENCE,
            ..ClientOptions::default()
        };
        let client = Client::connect(&endpoint, options).await;
        let client = client.expect("the port accepts connections");
        if let Some(token) = token {
            client.authorize(token).expect("it is a token");
        }
        client
    }

    async fn asked(&self, method: &str, path: &str, authorization: Option<&str>) -> Response {
        let headers: Vec<_> = authorization
            .map(|value| ("authorization", value))
            .into_iter()
            .collect();
        let at = self.node.addresses().http;
        let response = http::request(at, method, path, &headers, b"v").await;
        response.expect("an answer")
    }
}

impl Drop for Secured {
    fn drop(&mut self) {
        drop(fs::remove_file(&self.file));
    }
}

/// The gRPC status code of an error, or `OK`.
fn code<T>(response: Result<T, ClientError>) -> String {
    match response {
        Ok(_) => "OK".to_owned(),
        Err(ClientError::Rejected { code, .. }) => format!("{code:?}"),
        Err(other) => other.to_string(),
    }
}

#[tokio::test]
async fn grpc_calls_are_limited_to_the_rights_of_the_user() {
    let secured = Secured::start().await;
    let call = CallOptions::default();
    for (token, own, other, flush, status, reload) in [
        (
            None,
            "Unauthenticated",
            "Unauthenticated",
            "Unauthenticated",
            "Unauthenticated",
            "Unauthenticated",
        ),
        (
            Some("guess"),
            "Unauthenticated",
            "Unauthenticated",
            "Unauthenticated",
            "Unauthenticated",
            "Unauthenticated",
        ),
        (
            Some(&*secured.watch),
            "PermissionDenied",
            "PermissionDenied",
            "PermissionDenied",
            "OK",
            "PermissionDenied",
        ),
        (
            Some(&*secured.shop),
            "OK",
            "PermissionDenied",
            "PermissionDenied",
            "OK",
            "PermissionDenied",
        ),
        (Some(&*secured.root), "OK", "OK", "OK", "OK", "OK"),
    ] {
        let client = secured.client(token).await;
        let set =
            async |key: &str| code(client.set(key, Value::from("v"), Ttl::Never, &call).await);
        let got = [
            set("shop:1").await,
            set("other").await,
            code(client.flush(&call).await),
            code(client.cluster_status().await),
            code(client.reload().await),
        ];
        assert_eq!(got, [own, other, flush, status, reload], "{token:?}");
    }
}

#[tokio::test]
async fn http_requests_need_a_user_except_for_probes() {
    let secured = Secured::start().await;
    let bearer = |token: &str| format!("Bearer {token}");
    let (shop, root) = (bearer(&secured.shop), bearer(&secured.root));
    for (method, path, anonymous, as_shop, as_root) in [
        ("GET", "/livez", 200, 200, 200),
        ("GET", "/health", 200, 200, 200),
        ("PUT", "/v1/keys/shop:1", 401, 204, 204),
        ("PUT", "/v1/keys/other", 401, 403, 204),
        ("GET", "/v1/keys?prefix=shop:", 401, 200, 200),
        ("GET", "/v1/keys", 401, 403, 200),
        ("GET", "/metrics", 401, 200, 200),
        ("GET", "/debug/pprof/", 401, 403, 200),
        ("POST", "/v1/flush", 401, 403, 204),
    ] {
        let status = async |by: Option<&str>| secured.asked(method, path, by).await.status;
        let got = [
            status(None).await,
            status(Some(&shop)).await,
            status(Some(&root)).await,
        ];
        assert_eq!(got, [anonymous, as_shop, as_root], "{method} {path}");
    }
    let refused = secured.asked("GET", "/metrics", None).await;
    assert!(
        refused
            .header("www-authenticate")
            .is_some_and(|it| it.contains("Basic"))
    );
    // Clients without a token can check the node's health, but get no details.
    let health = secured.asked("GET", "/health", None).await.json();
    assert_eq!(
        (&health["status"], &health["node"]),
        (&"ok".into(), &serde_json::Value::Null)
    );
    let told = secured.asked("GET", "/health", Some(&shop)).await.json();
    assert_eq!(told["node"], "n1");
}

#[tokio::test]
async fn only_admins_see_the_usage_and_it_names_users() {
    let secured = Secured::start().await;
    let (shop, root) = (
        secured.client(Some(&secured.shop)).await,
        secured.client(Some(&secured.root)).await,
    );
    let stored = shop
        .set(
            "shop:large",
            Value::from("v".repeat(100_000)),
            Ttl::Never,
            &CallOptions::default(),
        )
        .await;
    stored.expect("it is stored");
    let denied = shop.cluster_usage().await.expect_err("it is denied");
    assert!(
        denied.to_string().contains("`admin` permission"),
        "{denied}"
    );
    assert_eq!(
        root.cluster_usage().await.expect("an answer").users[0].user,
        "shop"
    );
    for (token, status) in [(&secured.shop, 403), (&secured.root, 200)] {
        let response = secured
            .asked("GET", "/api/v1/usage", Some(&format!("Bearer {token}")))
            .await;
        assert_eq!(
            (response.status, response.text().contains("shop:large")),
            (status, status == 200)
        );
    }
}

#[tokio::test]
async fn redis_commands_that_show_other_clients_need_the_admin_permission() {
    let secured = Secured::start().await;
    let mut shop = Connection::to(&secured.node).await;
    let mut root = Connection::to(&secured.node).await;
    assert_eq!(shop.line(&format!("AUTH {}", secured.shop)).await, "+OK");
    assert_eq!(root.line(&format!("AUTH {}", secured.root)).await, "+OK");
    for command in [
        "CLIENT LIST",
        "CLIENT KILL USER root",
        "SLOWLOG GET",
        "LATENCY LATEST",
        "MEMORY STATS",
        "MONITOR",
    ] {
        assert!(shop.line(command).await.starts_with("-NOPERM"), "{command}");
        let words = command.replace(' ', "','");
        let scripted = shop
            .line(&format!("EVAL \"return redis.pcall('{words}')\" 0"))
            .await;
        assert!(
            scripted.contains("not allowed from script"),
            "{command}: {scripted}"
        );
    }
    for forbidden in [
        "SLOWLOG LEN",
        "INCR other",
        "BLPOP other 0",
        "EVAL return(1) 1 other",
    ] {
        for (command, reply) in [
            ("MULTI", "+OK"),
            ("INCR shop:count", "+QUEUED"),
            (forbidden, "-NOPERM"),
            ("EXEC", "-EXECABORT"),
            ("EXISTS shop:count", ":0"),
        ] {
            let line = shop.line(command).await;
            assert!(line.starts_with(reply), "{forbidden}: {command}: {line}");
        }
    }
    assert_eq!(root.line("CLIENT KILL USER shop").await, ":1");
    let mut watch = Connection::to(&secured.node).await;
    assert_eq!(watch.line(&format!("AUTH {}", secured.watch)).await, "+OK");
    watch
        .expect(
            "INFO cluster\r\n",
            "$30\r\n# Cluster\r\ncluster_enabled:0\r\n\r\n",
        )
        .await;
    watch
        .expect("CONFIG GET save\r\n", "*2\r\n$4\r\nsave\r\n$0\r\n\r\n")
        .await;
    watch.expect("CLIENT INFO\r\n", "$").await;
}

#[tokio::test]
async fn redis_clients_must_authenticate_and_lose_access_with_their_user() {
    let secured = Secured::start().await;
    let mut stream = TcpStream::connect(secured.node.addresses().grpc)
        .await
        .expect("the port accepts connections");
    let mut ask = async |line: &str| {
        let line = format!("{line}\r\n");
        let sent = stream.write_all(line.as_bytes()).await;
        sent.expect("it is sent");
        let mut response = vec![0; 512];
        let read = stream.read(&mut response).await.expect("an answer");
        let response = String::from_utf8_lossy(&response[..read]).into_owned();
        response
            .split([' ', '\r'])
            .next()
            .unwrap_or_default()
            .to_owned()
    };
    assert_eq!(ask("GET shop:1").await, "-NOAUTH");
    assert_eq!(ask("AUTH guess").await, "-WRONGPASS");
    assert_eq!(
        ask(&format!("AUTH root {}", secured.shop)).await,
        "-WRONGPASS"
    );
    assert_eq!(ask(&format!("AUTH shop {}", secured.shop)).await, "+OK");
    for (line, expected) in [
        ("SET shop:1 v", "+OK"),
        ("SET other v", "-NOPERM"),
        ("MSET shop:1 v other v", "-NOPERM"),
        ("PUBLISH shop:news v", ":0"),
        ("PUBLISH other v", "-NOPERM"),
        ("SUBSCRIBE shop:news other", "-NOPERM"),
        ("PSUBSCRIBE *", "-NOPERM"),
        ("PUBSUB CHANNELS", "-NOPERM"),
        (
            "EVAL \"return redis.pcall('publish', 'other', 'v')\" 0",
            "-NOPERM",
        ),
        ("BLPOP shop:jobs other 0", "-NOPERM"),
        ("CLIENT TRACKING ON BCAST", "-NOPERM"),
        ("CLIENT UNBLOCK 1", "-NOPERM"),
        ("DBSIZE", "-NOPERM"),
        ("FLUSHALL", "-NOPERM"),
        ("SCRIPT FLUSH", "-NOPERM"),
        ("SCRIPT KILL", "-NOPERM"),
        ("KEYS *", "-NOPERM"),
        ("KEYS shop:*", "*1"),
        ("PING", "+PONG"),
    ] {
        assert_eq!(ask(line).await, expected, "{line}");
    }
    // A user has the same permissions in every database.
    assert_eq!(ask("SELECT 15").await, "+OK");
    for (line, expected) in [
        ("SET shop:2 v", "+OK"),
        ("GET shop:2", "$1"),
        ("GET shop:1", "$-1"),
        ("SET other v", "-NOPERM"),
        ("DBSIZE", "-NOPERM"),
        ("FLUSHDB", "-NOPERM"),
        ("KEYS *", "-NOPERM"),
        ("SCAN 0", "-NOPERM"),
        ("KEYS shop:*", "*1"),
        ("SCAN 0 MATCH shop:*", "*2"),
        ("DEL shop:2", ":1"),
    ] {
        assert_eq!(ask(line).await, expected, "{line}");
    }
    assert_eq!(ask("SELECT 0").await, "+OK");
    // In the Redis protocol, the user name `default` is the same as giving no name: the token alone identifies the
    // user.
    for (line, expected) in [
        (format!("AUTH default {}", secured.root), "+OK"),
        ("DBSIZE".to_owned(), ":1"),
        ("AUTH default guess".to_owned(), "-WRONGPASS"),
        ("HELLO 3 AUTH default guess".to_owned(), "-WRONGPASS"),
        (format!("HELLO 3 AUTH default {}", secured.shop), "%7"),
        ("DBSIZE".to_owned(), "-NOPERM"),
    ] {
        assert_eq!(ask(&line).await, expected, "{line}");
    }
    let users = fs::read_to_string(&secured.file).expect("the file is there");
    let (_, others) = users.split_once("- name: \"root\"").expect("a user");
    fs::write(&secured.file, format!("- name: \"root\"{others}")).expect("the file can be written");
    let root = secured.client(Some(&secured.root)).await;
    let reloaded = root.reload().await.expect("it is allowed");
    assert_eq!(reloaded.changed.len(), 1, "{reloaded:?}");
    assert_eq!(ask("GET shop:1").await, "-NOAUTH");
}

#[tokio::test]
async fn a_local_cluster_with_users_reports_that_it_is_healthy() {
    let (file, directory) = (scratch_file("users.yaml"), scratch_file("local"));
    let (users, at) = (file.display().to_string(), directory.display().to_string());
    run(&["user", "new", "shop", "--users", &users])
        .await
        .exits(0);
    let setting = format!("--set=security.users_file={users}");
    let size = ["-n", "2", "--ports", "auto", "--", &setting];
    let up = run(&[&["local", "up", "--dir", &at], &size[..]].concat()).await;
    // A node on a busy machine may be degraded for a moment.
    let healthy = shard_cache_launcher::until("the nodes are healthy", PATIENCE, async || {
        let status = run(&["local", "status", "--dir", &at]).await;
        met(status.code == 0, &status.stdout).map(|()| status)
    })
    .await;
    run(&["local", "down", "--dir", &at]).await.exits(0);
    drop(fs::remove_file(file));
    up.exits(0);
    healthy.unwrap().says(&["ok"]);
}

#[tokio::test]
async fn the_console_needs_read_to_look_and_admin_to_act() {
    let secured = Secured::start().await;
    let ask = async |method: &str, path: &str, headers: &[(&str, &str)]| {
        let at = secured.node.addresses().http;
        http::request(at, method, path, headers, b"")
            .await
            .expect("an answer")
    };
    // The keys are shop:1 and other.
    let requests = [
        ("GET", "/api/v1/console/session"),
        ("GET", "/api/v1/history"),
        ("GET", "/api/v1/console/key?key=c2hvcDox"),
        ("GET", "/api/v1/console/key?key=b3RoZXI"),
        ("GET", "/api/v1/console/keys?prefix="),
        ("PUT", "/api/v1/console/key?key=c2hvcDox"),
        ("POST", "/api/v1/console/drain?node=n9"),
    ];
    for (token, statuses, codes) in [
        (
            "wrong",
            [200, 401, 401, 401, 401, 401, 401],
            ["Unauthenticated"; 2],
        ),
        (
            &secured.watch,
            [200, 403, 403, 403, 403, 403, 403],
            ["PermissionDenied"; 2],
        ),
        (
            &secured.shop,
            [200, 200, 200, 403, 403, 403, 403],
            ["OK", "PermissionDenied"],
        ),
        (
            &secured.root,
            [200, 200, 200, 200, 200, 200, 404],
            ["OK"; 2],
        ),
    ] {
        let bearer = format!("Bearer {token}");
        let headers = [("authorization", &*bearer), ("x-shardcache-console", "1")];
        for ((method, path), status) in requests.into_iter().zip(statuses) {
            assert_eq!(
                ask(method, path, &headers).await.status,
                status,
                "{method} {path}"
            );
        }
        let client = secured.client(Some(token)).await;
        let (history, files) = (client.cluster_history(0).await, client.diagnostics(0).await);
        assert_eq!([code(history), code(files)], codes);
    }
    assert_eq!(
        ask("GET", "/", &[("accept", "text/html")]).await.status,
        200
    );
    for (headers, schemes) in [
        (
            &[("user-agent", "Mozilla/5.0 PowerShell/7")][..],
            "Basic realm=\"shard-cache\", Bearer",
        ),
        (
            &[("user-agent", "Mozilla/5.0"), ("accept-language", "en")],
            "Bearer",
        ),
        (&[("sec-fetch-site", "none")], "Bearer"),
    ] {
        let response = ask("GET", "/", headers).await;
        assert_eq!(
            (response.status, response.header("www-authenticate")),
            (401, Some(schemes))
        );
    }
}
