//! A settled cluster with a fixed network delay, and its Redis clients.

use std::{
    sync::{Arc, mpsc},
    time::Duration,
};

use bytes::Bytes;
use shard_cache_node::{
    config::Config,
    key::Key,
    node::{Drained, Node},
    resp::{InProcessClient, Port},
};
use shard_cache_sim::{
    disk::SimDisk,
    node,
    world::{HostId, HostState, World, network::Path},
};

use super::run_for;

pub(crate) struct RedisCluster {
    pub(crate) world: World,
    pub(crate) nodes: Vec<Arc<Node>>,
    /// Empty unless the nodes have data directories.
    pub(crate) disks: Vec<SimDisk>,
    ports: Vec<Arc<Port>>,
    configs: Vec<Config>,
    starts: u64,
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
        Self::launch(size, round_trip, false, &configure)
    }

    /// Nodes with data directories.
    pub(crate) fn with_disks(size: u16, configure: impl Fn(u16, &mut Config)) -> Self {
        Self::launch(size, Duration::from_millis(2), true, &configure)
    }

    fn launch(
        size: u16,
        round_trip: Duration,
        has_disks: bool,
        configure: &dyn Fn(u16, &mut Config),
    ) -> Self {
        let world = World::new(1);
        (0..size).for_each(|index| _ = world.add_host(node::address(index)));
        world.network(|it| it.set_all(path(round_trip)));
        let disk = |index| SimDisk::new(world.clone(), HostId(index), 1, None);
        let configs = (0..size).map(|index| {
            let mut config = super::config(index, size.into());
            configure(index, &mut config);
            config
        });
        let mut cluster = Self {
            disks: (0..size).filter(|_| has_disks).map(disk).collect(),
            configs: configs.collect(),
            world,
            nodes: Vec::new(),
            ports: Vec::new(),
            starts: 0,
        };
        (0..size).for_each(|index| cluster.start(index));
        run_for(&cluster.world, Duration::from_secs(30));
        cluster
    }

    /// Starts a node that is not running. All nodes with lower numbers must run.
    fn start(&mut self, index: u16) {
        let place = usize::from(index);
        let options = node::NodeOptions {
            secret: node::SECRET,
            disk: self.disks.get(place).cloned(),
            ..node::NodeOptions::default()
        };
        let started = node::start(
            &self.world,
            HostId(index),
            &self.configs[place],
            100 + self.starts,
            options,
        );
        self.starts += 1;
        self.nodes.insert(place, started.unwrap());
        self.ports
            .insert(place, Port::new(self.nodes[place].guard(), 0));
    }

    /// Kills all nodes, and starts them again.
    pub(crate) fn restart_all(&mut self) {
        let indexes = 0..u16::try_from(self.nodes.len()).unwrap();
        (indexes.clone()).for_each(|it| self.world.crash(HostId(it), HostState::Ended));
        (self.nodes, self.ports) = Default::default();
        indexes.for_each(|it| self.start(it));
        run_for(&self.world, Duration::from_secs(30));
    }

    /// Shuts a node down gracefully, and starts it again after `offline`.
    pub(crate) fn restart_gracefully(&mut self, index: u16, offline: Duration) {
        self.ports.remove(index.into());
        let node = Arc::into_inner(self.nodes.remove(index.into())).unwrap();
        let (sender, drained) = mpsc::channel();
        (self.world).spawn(HostId(index), async move {
            drop(sender.send(node.drain().await))
        });
        let drained = (0..10_000).find_map(|_| {
            run_for(&self.world, Duration::from_millis(10));
            drained.try_recv().ok()
        });
        assert_eq!(drained, Some(Drained::Clean));
        self.world.crash(HostId(index), HostState::Ended);
        run_for(&self.world, offline);
        self.start(index);
        run_for(&self.world, Duration::from_secs(30));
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
