use proptest::prelude::*;

use super::*;

const TICK: Duration = Duration::from_millis(250);
const MINUTE: i64 = 60_000;

/// Nodes that compare their clocks continuously. `walls` has their system clocks and `times` their node times, both as
/// offsets from true time in milliseconds.
struct Nodes {
    walls: Vec<i64>,
    times: Vec<i64>,
    /// Delay of each node's requests in milliseconds. Replies have no delay.
    delays: Vec<u32>,
    disciplines: Vec<Discipline>,
    now: Monotonic,
}

impl Nodes {
    fn new(walls: &[i64], times: &[i64]) -> Self {
        Self {
            walls: walls.to_vec(),
            times: times.to_vec(),
            delays: vec![0; walls.len()],
            disciplines: walls.iter().map(|_| Discipline::default()).collect(),
            now: Duration::from_secs(100),
        }
    }

    fn run_for(&mut self, duration: Duration) {
        let until = self.now + duration;
        while self.now < until {
            self.now += TICK;
            for node in 0..self.times.len() {
                let own = self.times[node];
                let peers = (0..self.times.len()).filter(|other| *other != node);
                let uncertainty = self.delays[node] / 2;
                let sample = |other: usize| Sample {
                    ahead_millis: own - self.times[other] - i64::from(uncertainty),
                    uncertainty_millis: uncertainty.into(),
                };
                let peers: Vec<Sample> = peers.map(sample).collect();
                let wall_ahead = self.walls[node] - own;
                match self.disciplines[node].correct(wall_ahead, &peers, self.now) {
                    None => {}
                    Some(Correction::Adjust(millis) | Correction::CatchUp(millis)) => {
                        self.times[node] += millis;
                    }
                }
            }
        }
    }

    fn spread(&self) -> i64 {
        let (least, most) = (self.times.iter().min(), self.times.iter().max());
        most.zip(least).map_or(0, |(most, least)| most - least)
    }
}

#[test]
fn small_steps_forward_are_followed_at_once() {
    let mut node = Nodes::new(&[FOLLOWED_MILLIS], &[0]);
    node.run_for(TICK);
    assert_eq!(node.times, [FOLLOWED_MILLIS]);
}

#[test]
fn other_steps_are_slewed_by_one_millisecond_per_second() {
    for wall in [-3 * MINUTE, -300, 300, 3 * MINUTE] {
        let mut node = Nodes::new(&[wall], &[0]);
        node.run_for(Duration::from_secs(60));
        assert_eq!(node.times, [60 * wall.signum()], "{wall}");
        node.run_for(Duration::from_millis(wall.unsigned_abs() * 1_000));
        assert!((node.times[0] - wall).abs() <= NOISE_MILLIS, "{wall}");
    }
}

#[test]
fn a_wrong_wall_clock_moves_its_node_only_within_the_limit() {
    for wrong in [-60 * MINUTE, -MINUTE, MINUTE, 60 * MINUTE] {
        for right in [vec![0], vec![0, 0], vec![0, 0, 0, 0]] {
            let walls = [vec![wrong], right].concat();
            let mut nodes = Nodes::new(&walls, &vec![0; walls.len()]);
            nodes.run_for(Duration::from_hours(1));
            assert!(nodes.spread() <= APART_MILLIS + 1, "{:?}", nodes.times);
            assert!(
                nodes.times[1..]
                    .iter()
                    .all(|time| time.abs() <= NOISE_MILLIS)
            );
        }
    }
}

#[test]
fn a_wrong_wall_clock_does_not_move_other_nodes_despite_delays() {
    for wrong in [-60 * MINUTE, 60 * MINUTE] {
        for (delay, peers) in [(30, 1), (150, 1), (150, 2), (2_000, 1)] {
            let walls = [vec![wrong], vec![0; peers]].concat();
            let mut nodes = Nodes::new(&walls, &vec![0; walls.len()]);
            for _ in 0..600 {
                // Some requests are delayed.
                nodes.delays[0] = delay;
                nodes.run_for(Duration::from_secs(3));
                nodes.delays[0] = 0;
                nodes.run_for(Duration::from_secs(3));
            }
            assert!(nodes.spread() <= APART_MILLIS, "{:?}", nodes.times);
            let peers = &nodes.times[1..];
            assert!(peers.iter().all(|time| *time == 0), "{:?}", nodes.times);
        }
    }
}

#[test]
fn a_cluster_is_slewed_together() {
    let mut nodes = Nodes::new(&[0, 0, 0], &[MINUTE, MINUTE, MINUTE + 30]);
    nodes.run_for(Duration::from_secs(1_000));
    assert!(nodes.spread() <= APART_MILLIS);
    assert!((nodes.times[0] - (MINUTE - 1_000)).abs() <= APART_MILLIS);
    nodes.run_for(Duration::from_mins(1000));
    assert!(nodes.times.iter().all(|time| time.abs() <= NOISE_MILLIS));
}

#[test]
fn a_node_that_was_paused_catches_up_with_most_of_its_peers() {
    let mut nodes = Nodes::new(&[-MINUTE, 0, 0], &[-MINUTE, 0, 0]);
    nodes.run_for(OFF_FOR);
    assert_eq!(
        nodes.times,
        [-MINUTE, 0, 0],
        "not before the delay has passed"
    );
    nodes.run_for(TICK);
    assert_eq!(nodes.times, [0, 0, 0]);
}

#[test]
fn nodes_that_were_paused_catch_up_when_their_wall_clocks_are_set() {
    for paused in [1, 2] {
        let walls = [vec![-MINUTE; paused], vec![0]].concat();
        let mut nodes = Nodes::new(&walls, &walls);
        nodes.run_for(Duration::from_secs(60));
        assert_eq!(nodes.times, walls, "no majority agrees on a time");
        nodes.walls = vec![0; paused + 1];
        nodes.run_for(OFF_FOR + TICK);
        assert!(nodes.times.iter().all(|time| time.abs() <= NOISE_MILLIS));
    }
}

#[test]
fn differences_within_the_network_delay_cause_no_correction() {
    let mut discipline = Discipline::default();
    let slow = Sample {
        ahead_millis: -5_000,
        uncertainty_millis: 5_000,
    };
    for tick in 1..100 {
        assert_eq!(discipline.correct(0, &[slow, slow], TICK * tick), None);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    /// Whatever the system clocks are set to, nodes that start with the same time stay within `OFFSET_MAX_MILLIS` of
    /// each other. Node time drifts from true time by at most a thousandth of the elapsed time, plus the small steps of
    /// the system clock that it follows at once.
    #[test]
    fn nodes_that_agree_keep_agreeing(
        steps in prop::collection::vec(prop::collection::vec(-100_000_000i64..100_000_000, 4), 1..6),
        nodes in 1usize..=4,
    ) {
        let mut cluster = Nodes::new(&vec![0; nodes], &vec![0; nodes]);
        for walls in steps {
            cluster.walls = walls[..nodes].to_vec();
            let before = cluster.times.clone();
            cluster.run_for(Duration::from_mins(10));
            prop_assert!(cluster.spread() <= OFFSET_MAX_MILLIS as i64, "{:?}", cluster.times);
            for (before, now) in before.iter().zip(&cluster.times) {
                prop_assert!((now - before).abs() <= 600 + 2 * FOLLOWED_MILLIS, "{before} {now}");
            }
        }
    }
}
