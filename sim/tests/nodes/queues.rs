//! Workers at all nodes poll a queue that is mostly empty. The sequencer thus commits groups that add a job and remove it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use shard_cache_sim::world::{HostId, network::Path};

use super::{
    redis_cluster::{RedisCluster, execute, path},
    run_for,
};

const NODES: u16 = 3;
const ROUND_TRIP: Duration = Duration::from_millis(20);
const WORKERS: u16 = 9;
const CUTS: u16 = 9;

fn cut_paths_to(cluster: &RedisCluster, node: u16, cut: bool) {
    for other in (0..NODES).filter(|it| *it != node) {
        let path = Path {
            cut,
            ..path(ROUND_TRIP)
        };
        (cluster.world).network(|it| it.set(HostId(other), HostId(node), path));
    }
}

/// Checks that each job is taken once, although nodes miss the answers to their forwards. `$job` in `add` stands for the job.
fn assert_jobs_are_taken_once(add: &'static str, take: &'static str, keyspace_events: &str) {
    let cluster = RedisCluster::with(NODES, ROUND_TRIP, |_, config| {
        keyspace_events.clone_into(&mut config.server.resp.keyspace_events);
    });
    let is_over = Arc::new(AtomicBool::new(false));
    let workers = Vec::from_iter((0..WORKERS).map(|number| {
        let (is_over, world) = (Arc::clone(&is_over), cluster.world.clone());
        cluster.spawn(number % NODES, |mut client| async move {
            let mut replies = String::new();
            while !is_over.load(Relaxed) {
                replies += &(execute(&mut client, take).await + "\n");
                world
                    .sleep(ROUND_TRIP * number.into() / WORKERS.into())
                    .await;
            }
            replies
        })
    }));
    let mut producers = Vec::new();
    let mut produce = |node, pause| {
        let job = format!("job:{}", producers.len());
        producers.push(cluster.spawn(node, |mut client| async move {
            let reply = execute(&mut client, &add.replace("$job", &job)).await;
            assert!(!reply.starts_with('-'), "{reply}");
            (reply != "$-1").then_some(job)
        }));
        run_for(&cluster.world, pause);
    };
    for node in (0..CUTS).map(|it| it % NODES) {
        // Conflicts make the queue sequenced.
        (0..2 * NODES).for_each(|it| produce(it % NODES, 4 * ROUND_TRIP));
        run_for(&cluster.world, 10 * ROUND_TRIP);
        cut_paths_to(&cluster, node, true);
        produce(node, 5 * ROUND_TRIP);
        (0..NODES).for_each(|other| cluster.world.reset(HostId(other), HostId(node)));
        cut_paths_to(&cluster, node, false);
        run_for(&cluster.world, Duration::from_secs(1));
    }
    is_over.store(true, Relaxed);
    run_for(&cluster.world, Duration::from_secs(5));

    let replies = String::from_iter(workers.iter().map(|it| it.try_recv().unwrap()));
    assert_eq!(replies.lines().find(|it| it.starts_with('-')), None);
    let mut taken = Vec::from_iter(replies.lines().filter(|it| it.starts_with("job:")));
    let mut added = Vec::from_iter(producers.iter().filter_map(|it| it.try_recv().unwrap()));
    taken.sort_unstable();
    added.sort_unstable();
    assert_eq!(taken, added);
    assert!((cluster.nodes.iter()).any(|it| it.metrics().forwards_fenced.get() > 0));
}

#[test]
fn a_list_hands_out_each_job_once() {
    assert_jobs_are_taken_once("RPUSH jobs $job", "LMPOP 2 urgent jobs LEFT", "");
}

#[test]
fn a_list_with_keyspace_events_hands_out_each_job_once() {
    assert_jobs_are_taken_once("RPUSH jobs $job", "LMPOP 2 urgent jobs LEFT", "KEA");
}

#[test]
fn blocking_pops_take_each_job_once() {
    assert_jobs_are_taken_once(
        "MULTI; RPUSH jobs $job; EXISTS urgent; EXEC",
        "BLPOP jobs urgent 0.001",
        "",
    );
}

#[test]
fn a_sorted_set_hands_out_each_job_once() {
    assert_jobs_are_taken_once("ZADD jobs 1 $job", "ZMPOP 2 urgent jobs MIN", "");
}

#[test]
fn scripts_take_each_job_of_a_set_once() {
    assert_jobs_are_taken_once(
        "EVAL return(redis.call('SADD',KEYS[1],ARGV[1])) 1 jobs $job",
        "EVAL return(redis.call('SPOP',KEYS[1])or(redis.call('SPOP',KEYS[2]))) 2 urgent jobs",
        "",
    );
}

#[test]
fn transactions_take_each_value_of_a_string_once() {
    assert_jobs_are_taken_once(
        "SET jobs $job NX",
        "MULTI; GET jobs; DEL jobs urgent; EXEC",
        "",
    );
}
