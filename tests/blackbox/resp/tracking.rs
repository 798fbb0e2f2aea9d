//! CLIENT TRACKING. A cluster may send more invalidations than needed, so tests of exact sequences use a single node.

use tokio::io::AsyncReadExt as _;

use super::{Connection, encoded, until_metric};
use crate::harness::{Cluster, NodeProcess, Options, PATIENCE};

const PONG: &str = "+PONG\r\n";

fn invalidation(key: &str) -> String {
    format!(">2\r\n$10\r\ninvalidate\r\n{}", encoded('*', &[key]))
}

impl Connection {
    /// A RESP3 connection that has sent CLIENT TRACKING ON with these options.
    async fn tracking(node: &NodeProcess, options: &str) -> Self {
        let mut connection = Self::to(node).await;
        connection
            .skip_to(
                &format!("HELLO 3\r\nCLIENT TRACKING ON {options}\r\n"),
                "+OK\r\n",
            )
            .await;
        connection
    }

    /// Sends these bytes, and reads until `wanted` has arrived.
    async fn skip_to(&mut self, sent: &str, wanted: &str) {
        self.expect(sent, "").await;
        let mut received = Vec::new();
        while !received.ends_with(wanted.as_bytes()) {
            let Ok(Ok(byte)) = tokio::time::timeout(PATIENCE, self.0.read_u8()).await else {
                panic!("no {wanted:?} in {:?}", String::from_utf8_lossy(&received));
            };
            received.push(byte);
        }
    }
}

#[tokio::test]
async fn a_transaction_that_begins_tracking_tracks_its_keys() {
    let cluster = Cluster::start(3, Options::default()).await;
    let (mut reader, mut writer) = (
        Connection::to(&cluster[0]).await,
        Connection::to(&cluster[1]).await,
    );
    reader
        .skip_to(
            "HELLO 3\r\nMULTI\r\nCLIENT TRACKING ON\r\nGET a\r\nEXEC\r\n",
            "*2\r\n+OK\r\n_\r\n",
        )
        .await;
    writer.expect("SET a 1\r\n", "+OK\r\n").await;
    reader.skip_to("", &invalidation("a")).await;
}

#[tokio::test]
async fn a_key_that_was_read_is_invalidated_once() {
    let cluster = Cluster::start(1, Options::default()).await;
    let (mut reader, mut writer) = (
        Connection::tracking(&cluster[0], "").await,
        Connection::to(&cluster[0]).await,
    );
    reader
        .expect(
            "GET a\r\nMULTI\r\nPTTL b\r\nGET b\r\nEXEC\r\n",
            "_\r\n+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:-2\r\n_\r\n",
        )
        .await;
    writer
        .expect(
            "SET unread 1\r\nINCR a\r\nINCR a\r\nSET b 1\r\n",
            "+OK\r\n:1\r\n:2\r\n+OK\r\n",
        )
        .await;
    reader
        .expect("", invalidation("a") + &invalidation("b"))
        .await;
    reader
        .expect(
            "GET b\r\nSET b 2\r\n",
            format!("$1\r\n1\r\n+OK\r\n{}", invalidation("b")),
        )
        .await;
    reader.expect("EXISTS a\r\n", ":1\r\n").await;
    writer.expect("FLUSHALL\r\n", "+OK\r\n").await;
    reader.expect("", ">2\r\n$10\r\ninvalidate\r\n_\r\n").await;
    reader
        .expect("GET a\r\nCLIENT TRACKING OFF\r\n", "_\r\n+OK\r\n")
        .await;
    writer.expect("SET a 1\r\n", "+OK\r\n").await;
    reader.expect("PING\r\n", PONG).await;
}

#[tokio::test]
async fn the_options_select_the_keys() {
    let cluster = Cluster::start(1, Options::default()).await;
    let mut writer = Connection::to(&cluster[0]).await;
    for (options, commands, replies, invalidated) in [
        (
            "OPTIN",
            "GET a\r\nCLIENT CACHING YES\r\nGET b\r\nGET c\r\n",
            "_\r\n+OK\r\n_\r\n_\r\n",
            "b",
        ),
        (
            "OPTOUT",
            "CLIENT CACHING NO\r\nGET a\r\nGET c\r\n",
            "+OK\r\n_\r\n_\r\n",
            "c",
        ),
        (
            "NOLOOP",
            "GET a\r\nGET b\r\nSET a 1\r\n",
            "_\r\n_\r\n+OK\r\n",
            "b",
        ),
        (
            "BCAST PREFIX c NOLOOP",
            "GET a\r\nSET c 1\r\n",
            "_\r\n+OK\r\n",
            "c",
        ),
    ] {
        let mut reader = Connection::tracking(&cluster[0], options).await;
        reader.expect(commands, replies).await;
        writer.expect("MSET a 2 b 2 c 2\r\n", "+OK\r\n").await;
        reader.expect("", invalidation(invalidated)).await;
        reader.expect("PING\r\n", PONG).await;
        writer.expect("DEL a b c\r\n", ":3\r\n").await;
    }
}

#[tokio::test]
async fn writes_and_expiries_at_other_nodes_are_reported() {
    let cluster = Cluster::shared().await;
    let mut by_key = Connection::tracking(&cluster[0], "").await;
    let mut by_prefix = Connection::tracking(&cluster[1], "BCAST PREFIX far:").await;
    let mut writer = Connection::to(&cluster[2]).await;
    by_key.skip_to("GET far:a\r\n", "_\r\n").await;
    writer.expect("SET far:a 1 PX 2000\r\n", "+OK\r\n").await;
    by_key.skip_to("", &invalidation("far:a")).await;
    // The second invalidation reports the expiry.
    for _ in 0..2 {
        by_prefix.skip_to("", &invalidation("far:a")).await;
    }
}

#[tokio::test]
async fn invalidations_are_redirected_only_to_a_client_of_the_same_node() {
    let cluster = Cluster::shared().await;
    let mut listener = Connection::to(&cluster[0]).await;
    let id = listener.line("CLIENT ID").await;
    listener
        .skip_to("SUBSCRIBE __redis__:invalidate\r\n", ":1\r\n")
        .await;
    let command = format!("CLIENT TRACKING ON REDIRECT {}", &id[1..]);
    let (mut reader, mut writer) = (
        Connection::to(&cluster[0]).await,
        Connection::to(&cluster[1]).await,
    );
    assert_eq!(
        writer.line(&command).await,
        "-ERR The client ID you want redirect to does not exist"
    );
    reader
        .expect(format!("{command}\r\nGET redirected\r\n"), "+OK\r\n$-1\r\n")
        .await;
    writer.expect("SET redirected 1\r\n", "+OK\r\n").await;
    let message = "*3\r\n$7\r\nmessage\r\n$20\r\n__redis__:invalidate\r\n";
    listener
        .expect("", format!("{message}{}", encoded('*', &["redirected"])))
        .await;
}

#[tokio::test]
async fn the_loss_of_an_owner_counts_as_a_change() {
    let mut cluster = Cluster::start(3, Options::default()).await;
    cluster.wait_until_safe().await;
    let mut by_key = Connection::tracking(&cluster[0], "").await;
    let mut by_prefix = Connection::tracking(&cluster[0], "BCAST").await;
    by_key.skip_to("GET a\r\n", "_\r\n").await;
    cluster[1].kill9();
    by_key.skip_to("", &invalidation("a")).await;
    by_prefix
        .skip_to("", ">2\r\n$10\r\ninvalidate\r\n_\r\n")
        .await;
    // The two remaining owners confirm new watches.
    by_key.skip_to("GET b\r\n", "_\r\n").await;
    Connection::to(&cluster[2])
        .await
        .expect("SET b 1\r\n", "+OK\r\n")
        .await;
    by_key.skip_to("", &invalidation("b")).await;
    by_prefix.skip_to("", &invalidation("b")).await;
}

#[tokio::test]
async fn the_least_recently_read_key_is_invalidated_at_the_limit() {
    let options = Options::default().setting("server.resp.watched_keys_max", 2);
    let cluster = Cluster::start(1, options).await;
    let mut reader = Connection::tracking(&cluster[0], "").await;
    reader
        .expect(
            "GET a\r\nGET b\r\nGET a\r\nGET c\r\n",
            "_\r\n".repeat(4) + &invalidation("b"),
        )
        .await;
    until_metric(&cluster[0], "watches_lost_total", 1).await;
    drop(reader);
    until_metric(&cluster[0], "watched_keys", 0).await;
    until_metric(&cluster[0], "tracking_clients", 0).await;
}
