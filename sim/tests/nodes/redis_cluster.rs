//! A settled cluster with a fixed network delay, and its Redis clients.

use std::{
    sync::{Arc, mpsc},
    time::Duration,
};

use bytes::Bytes;
use shard_cache_node::{
    config::Config,
    key::Key,
    node::Node,
    resp::{InProcessClient, Port},
};
use shard_cache_sim::{
    node,
    world::{HostId, World, network::Path},
};

use super::run_for;

pub(crate) struct RedisCluster {
    pub(crate) world: World,
    pub(crate) nodes: Vec<Arc<Node>>,
    ports: Vec<Arc<Port>>,
}

pub(crate) fn path(round_trip: Duration) -> Path {
    Path {
        delay: round_trip / 2,
        jitter: Duration::ZERO,
        ..Path::default()
    }
}

/// Executes commands that are separated by semicolons, with arguments separated by spaces. Returns the last reply.
pub(crate) async fn execute(client: &mut InProcessClient, commands: &str) -> String {
    let mut reply = Bytes::new();
    for command in commands.split("; ") {
        reply = client
            .execute(&Vec::from_iter(
                command.split(' ').map(|it| Bytes::from(it.to_owned())),
            ))
            .await;
    }
    String::from_utf8_lossy(&reply).trim_end().to_owned()
}

impl RedisCluster {
    pub(crate) fn new(size: u16, round_trip: Duration) -> Self {
        Self::with(size, round_trip, |_, _| {})
    }

    /// `configure` changes the settings of each node.
    pub(crate) fn with(
        size: u16,
        round_trip: Duration,
        configure: impl Fn(u16, &mut Config),
    ) -> Self {
        let world = World::new(1);
        (0..size).for_each(|index| _ = world.add_host(node::address(index)));
        world.network(|it| it.set_all(path(round_trip)));
        let nodes = Vec::from_iter((0..size).map(|index| {
            let mut config = super::config(index, size.into());
            configure(index, &mut config);
            let options = node::NodeOptions {
                secret: node::SECRET,
                ..node::NodeOptions::default()
            };
            node::start(
                &world,
                HostId(index),
                &config,
                100 + u64::from(index),
                options,
            )
            .unwrap()
        }));
        let ports = nodes.iter().map(|it| Port::new(it.guard(), 0)).collect();
        run_for(&world, Duration::from_secs(30));
        Self {
            world,
            nodes,
            ports,
        }
    }

    /// Names of keys that the first node owns together with the same peers, or does not own.
    pub(crate) fn keys(&self, is_owned: bool) -> impl Iterator<Item = String> {
        let ranks = move |name: &String| {
            let key = Key::new(Bytes::from(name.clone()));
            Vec::from_iter(
                self.nodes
                    .iter()
                    .map(|it| it.coordinator().owner_rank(&key).is_some()),
            )
        };
        let names = (0..).map(|number| format!("key{number}"));
        let first = names
            .clone()
            .map(|it| ranks(&it))
            .find(|it| it[0] == is_owned)
            .unwrap();
        names.filter(move |it| ranks(it) == first)
    }

    /// Starts a client of a node. The receiver gets its result.
    pub(crate) fn spawn<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        node: u16,
        client: impl FnOnce(InProcessClient) -> F,
    ) -> mpsc::Receiver<T> {
        let ((sender, result), work) = (
            mpsc::channel(),
            client(InProcessClient::new(&self.ports[usize::from(node)])),
        );
        self.world
            .spawn(HostId(node), async move { drop(sender.send(work.await)) });
        result
    }

    /// Executes commands at a node. Returns the last reply, and the simulated time that they took.
    pub(crate) fn execute(&self, node: u16, commands: &str) -> (String, Duration) {
        let (commands, world) = (commands.to_owned(), self.world.clone());
        let result = self.spawn(node, |mut client| async move {
            let began = world.now();
            (
                execute(&mut client, &commands).await,
                Duration::from_nanos(world.now() - began),
            )
        });
        run_for(&self.world, Duration::from_secs(5));
        result.try_recv().unwrap()
    }
}
