//! Redis clients that take elements from a list faster than they add them, so that the list is mostly empty. The sequencer
//! thus commits groups whose pushes and pops cancel out.

use std::time::Duration;

use futures_util::future::join_all;
use rand::RngExt as _;

use super::{Action, BURSTS, Round};
use crate::{
    cluster::Cluster,
    world::{Nanos, nanos},
};

/// Number of concurrent commands in a burst.
const COMMANDS: u32 = 8;
/// A list without elements. Commands that also name it are transactions.
const EMPTY: &str = "urgent";
const PUSH_SCRIPT: &str = "return(redis.call('RPUSH',KEYS[1],ARGV[1]))";
const POP_SCRIPT: &str = "return(redis.call('LPOP',KEYS[1])or(redis.call('LPOP',KEYS[2])))";

/// Runs rounds until the virtual time `until`.
pub(crate) async fn run(cluster: Cluster, until: Nanos) {
    let world = cluster.world();
    let pause_max = Duration::from_secs(2) * COMMANDS / cluster.options().load.queues;
    for number in (0_u64..).take_while(|_| world.now() < until) {
        let (mut round, began) = (
            Round::new(&cluster, "jobs", number, *b"que_user"),
            world.now(),
        );
        let (list, mut commands) = (round.list.key.clone(), Vec::new());
        // A burst does not wait for the previous one, which a fault may delay.
        let mut start = Duration::ZERO;
        for id in 0..4 * BURSTS * COMMANDS {
            if id.is_multiple_of(COMMANDS) {
                start += pause_max.mul_f64(round.rng.random());
            }
            let (action, text) = match round.rng.random_range(0..12) {
                0..2 => (Action::Push, format!("RPUSH {list} {id}")),
                2 => (Action::Push, format!("EVAL {PUSH_SCRIPT} 1 {list} {id}")),
                3 => (Action::Pop, format!("BLPOP {list} {EMPTY} 0.01")),
                4..6 => (Action::Pop, format!("EVAL {POP_SCRIPT} 2 {EMPTY} {list}")),
                _ => (Action::Pop, format!("LMPOP 2 {EMPTY} {list} LEFT")),
            };
            if began + nanos(start) < until {
                let sent = round.send(text);
                commands.push(async move {
                    world.sleep(start).await;
                    (id, action, sent.await)
                });
            }
        }
        round.record(join_all(commands).await);
        world.sleep_until(until.min(began + nanos(start))).await;
        round.judge_list(began).await;
        round.repeat(format!("DEL {list}")).await;
    }
}
