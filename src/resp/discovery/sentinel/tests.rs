use std::sync::{Arc, Mutex};

use futures_util::FutureExt as _;

use super::{Sentinel, session::Session};
use crate::resp::{
    discovery::{Directory, Nodes},
    wire::parser::Arguments,
};

/// The usable nodes, as node 1 sees them.
struct Usable(Mutex<Vec<u64>>);

impl Directory for Usable {
    fn nodes(&self) -> Nodes {
        Nodes::example(1, &self.0.lock().unwrap())
    }
}

/// A client of node 1.
struct Client {
    usable: Arc<Usable>,
    sentinel: Arc<Sentinel>,
    session: Session,
}

impl Client {
    fn new(usable: &[u64]) -> Self {
        let usable = Arc::new(Usable(Mutex::new(usable.to_vec())));
        let sentinel = Sentinel::new("m".to_owned(), Arc::clone(&usable) as _);
        let address = ([10, 0, 0, 1], 26379).into();
        Self {
            session: Session::new(Arc::clone(&sentinel), address, address),
            usable,
            sentinel,
        }
    }

    /// The output, with spaces for line ends.
    fn output(&mut self) -> String {
        let text = String::from_utf8_lossy(&self.session.take_output()).replace("\r\n", " ");
        text.trim_end().to_owned()
    }

    fn send(&mut self, command: &str) -> String {
        let words: Vec<_> = command.split(' ').collect();
        self.session.execute(&Arguments::of_parts(&words));
        self.output()
    }

    /// Changes the usable nodes, and returns the messages that the client receives.
    fn after_change(&mut self, usable: &[u64]) -> String {
        *self.usable.0.lock().unwrap() = usable.to_vec();
        self.sentinel.check();
        self.session.publish_next_failover().now_or_never();
        self.output()
    }
}

#[test]
fn a_node_names_itself_or_else_a_peer_or_else_no_master() {
    let address = "SENTINEL get-master-addr-by-name m";
    assert_eq!(Client::new(&[1, 2]).send(address), "*2 $2 n1 $4 8080");
    assert_eq!(Client::new(&[2]).send(address), "*2 $2 n2 $4 8080");
    let masters = Client::new(&[2]).send("SENTINEL MASTERS");
    assert!(masters.starts_with("*1 *20 $4 name $1 m $2 ip $2 n2 $4 port $4 8080 "));
    let mut client = Client::new(&[]);
    assert_eq!(client.send(address), "*-1");
    assert!(client.send("SENTINEL MASTERS").starts_with("-LOADING "));
    assert!(client.send("SENTINEL CKQUORUM m").starts_with("-NOQUORUM "));
    assert!(client.send("INFO").contains("status=odown"));
}

#[test]
fn another_name_is_unknown() {
    let mut client = Client::new(&[1]);
    assert_eq!(client.send("SENTINEL get-master-addr-by-name M"), "*-1");
    for part in ["master", "replicas", "slaves", "sentinels", "ckquorum"] {
        let reply = client.send(&format!("SENTINEL {part} M"));
        assert_eq!(reply, "-ERR No such master with that name");
        let reply = client.send(&format!("SENTINEL {part} m"));
        assert!(!reply.starts_with('-'), "{reply}");
    }
}

#[test]
fn the_handshakes_of_clients_succeed_and_keys_are_not_served() {
    let mut client = Client::new(&[1]);
    for (command, begin) in [
        ("AUTH user secret", "+OK"),
        ("CLIENT SETINFO lib-name x", "+OK"),
        ("HELLO 4", "-NOPROTO"),
        ("HELLO 3 AUTH user", "-ERR Syntax error in HELLO option"),
        ("CLIENT GETNAME", "$-1"),
        ("HELLO 3 AUTH user secret SETNAME app", "%6 $6 server"),
        ("CLIENT GETNAME", "$3 app"),
        ("SENTINEL MASTER m", "%10 $4 name"),
        ("ROLE", "*2 $8 sentinel *1 $1 m"),
        ("COMMAND", "*14 *7 $4 auth :-2"),
        ("SENTINEL", "-ERR wrong number of arguments"),
        ("SENTINEL FAILOVER m", "-ERR unknown subcommand"),
        ("GET a", "-ERR unknown command 'GET'"),
    ] {
        let reply = client.send(command);
        assert!(reply.starts_with(begin), "{command}: {reply}");
    }
    let server = client.send("INFO Server");
    assert!(server.contains("redis_mode:sentinel") && !server.contains("master0"));
    let master = "master0:name=m,status=ok,address=n1:8080,slaves=0,sentinels=1";
    assert!(client.send("INFO").contains(master));
}

#[test]
fn subscriptions_are_confirmed_and_restrict_resp2() {
    let mut client = Client::new(&[1]);
    let confirmed = "*3 $9 subscribe $1 a :1 *3 $9 subscribe $1 b :2";
    assert_eq!(client.send("SUBSCRIBE a b"), confirmed);
    assert_eq!(client.send("PSUBSCRIBE *"), "*3 $10 psubscribe $1 * :3");
    assert_eq!(client.send("PING"), "*2 $4 pong $0");
    assert!(client.send("ROLE").starts_with("-ERR Can't execute 'role'"));
    let confirmed = "*3 $11 unsubscribe $1 a :2 *3 $11 unsubscribe $1 b :1";
    assert_eq!(client.send("UNSUBSCRIBE"), confirmed);
    assert_eq!(client.send("UNSUBSCRIBE"), "*3 $11 unsubscribe $-1 :1");
    assert_eq!(client.send("PUNSUBSCRIBE *"), "*3 $12 punsubscribe $1 * :0");
    assert_eq!(client.send("PING"), "+PONG");
    client.send("HELLO 3");
    assert_eq!(client.send("SUBSCRIBE a"), ">3 $9 subscribe $1 a :1");
    assert_eq!(client.send("PING"), "+PONG");
}

#[test]
fn subscriptions_are_bounded() {
    let mut client = Client::new(&[1]);
    let long = client.send(&format!("SUBSCRIBE a {}", "x".repeat(257)));
    assert!(long.contains("at most 256 bytes") && !client.session.is_subscribed());
    for number in 1..=128 {
        let reply = client.send(&format!("SUBSCRIBE {number}"));
        assert!(reply.ends_with(&format!(":{number}")));
    }
    assert!(client.send("SUBSCRIBE 1").ends_with(":128"));
    assert!(client.send("SUBSCRIBE a").contains("at most 128"));
}

#[test]
fn subscribers_learn_once_of_each_node_that_stops_being_usable() {
    let mut client = Client::new(&[1, 2, 3]);
    client.send("SUBSCRIBE +switch-master +sdown");
    let mut switch = |usable: &[u64], lost: u64| {
        let (found, begin) = (
            client.after_change(usable),
            format!("*3 $7 message $14 +switch-master $17 m n{lost} 8080"),
        );
        assert!(
            usable
                .iter()
                .any(|next| found == format!("{begin} n{next} 8080")),
            "{found}"
        );
        assert_eq!(client.after_change(&[usable, &[4]].concat()), "");
        assert_eq!(client.after_change(&[usable, &[4]].concat()), "");
        // While no node is usable, the message stays pending.
        assert_eq!(client.after_change(&[]), "");
    };
    switch(&[1, 2], 3);
    switch(&[1, 2], 4);
    switch(&[2], 1);
}

#[test]
fn a_failover_spreads_the_subscribers_of_one_machine_over_the_nodes() {
    let address = [10, 0, 0, 1].into();
    let listing =
        Nodes::example(1, &[1, 2, 3]).list(crate::resp::PortKind::Standalone, address, address);
    let masters =
        Vec::from_iter((40_000..40_300).filter_map(|port| Some(listing.next_master(port)?.id)));
    assert!(
        (1..=3).all(|id| masters.iter().filter(|it| **it == id).count() > 60),
        "{masters:?}"
    );
}

#[test]
fn a_node_lists_the_sentinel_ports_of_its_usable_peers() {
    let mut client = Client::new(&[1, 2, 3]);
    let others = client.send("SENTINEL SENTINELS m");
    assert!(
        others.starts_with("*2 ")
            && others.contains("$2 ip $2 n3 $4 port $5 26379")
            && !others.contains("n1"),
        "{others}"
    );
    assert!(
        client
            .send("SENTINEL MASTER m")
            .contains("num-other-sentinels $1 2")
    );
    assert!(
        client
            .send("SENTINEL CKQUORUM m")
            .starts_with("+OK 3 usable")
    );
}

#[test]
fn a_pattern_receives_only_failovers_after_its_subscription() {
    let mut client = Client::new(&[1, 2, 3]);
    assert_eq!(client.after_change(&[1, 2, 3]), "");
    *client.usable.0.lock().unwrap() = vec![1, 2];
    client.send("PSUBSCRIBE +s* -*");
    assert_eq!(client.after_change(&[1, 2]), "");
    let message = "*4 $8 pmessage $3 +s* $14 +switch-master $17 m n2 8080 n1 8080";
    assert_eq!(client.after_change(&[1]), message);
}
