//! Orders the jobs of this node that share a key. No I/O.
//!
//! The keys of a running group are *busy*. A job waits while one of its keys is busy, or is needed by an earlier job that waits.
//! The jobs that can start when a group ends form the next group, so a contended key gets more throughput with more clients.

use std::collections::{HashMap, HashSet, VecDeque, hash_map::Entry};

use crate::resp::execute::transaction_limits::{GROUP_KEYS_MAX, GROUP_MEMBERS_MAX};

pub(super) trait Scheduled {
    /// The hashes of its keys, each once.
    fn hashes(&self) -> &[u64];
    /// The number of its transactions. `None` if it needs a group of its own.
    fn members(&self) -> Option<usize>;
}

/// Jobs that run together.
pub(super) struct Started<J> {
    pub(super) jobs: Vec<J>,
    /// The keys that they keep busy.
    pub(super) hashes: Vec<u64>,
}

pub(super) struct Schedule<J> {
    /// Whether the group of each busy key is a long run.
    busy: HashMap<u64, bool>,
    waiting: VecDeque<J>,
    /// The number of waiting jobs for each key.
    awaited: HashMap<u64, usize>,
}

impl<J> Default for Schedule<J> {
    fn default() -> Self {
        Self {
            busy: HashMap::new(),
            waiting: VecDeque::new(),
            awaited: HashMap::new(),
        }
    }
}

impl<J: Scheduled> Schedule<J> {
    /// Adds a job. Returns its group if it starts at once.
    pub(super) fn push(&mut self, job: J) -> Option<Started<J>> {
        if job
            .hashes()
            .iter()
            .any(|it| self.busy.contains_key(it) || self.awaited.contains_key(it))
        {
            self.note_waiting(&job);
            self.waiting.push_back(job);
            return None;
        }
        self.busy.extend(job.hashes().iter().map(|it| (*it, false)));
        Some(Started {
            hashes: job.hashes().to_vec(),
            jobs: vec![job],
        })
    }

    /// Ends the group with these keys. Its `unfinished` jobs keep their precedence. Returns the groups that start.
    pub(super) fn end(&mut self, hashes: &[u64], unfinished: Vec<J>) -> Vec<Started<J>> {
        hashes.iter().for_each(|it| _ = self.busy.remove(it));
        if unfinished.is_empty() && !self.is_awaited(hashes) {
            return Vec::new();
        }
        for job in unfinished.into_iter().rev() {
            self.note_waiting(&job);
            self.waiting.push_front(job);
        }
        std::iter::from_fn(|| self.next_group()).collect()
    }

    pub(super) fn is_awaited(&self, hashes: &[u64]) -> bool {
        !self.awaited.is_empty() && hashes.iter().any(|it| self.awaited.contains_key(it))
    }

    /// Whether a command on the key would have to wait for a group. A read does not wait for a long run.
    pub(super) fn holds_up(&self, hash: u64, is_write: bool) -> bool {
        self.busy
            .get(&hash)
            .is_some_and(|is_long| is_write || !is_long)
    }

    pub(super) fn note_long(&mut self, hash: u64) {
        self.busy.entry(hash).and_modify(|is_long| *is_long = true);
    }

    fn note_waiting(&mut self, job: &J) {
        job.hashes()
            .iter()
            .for_each(|it| *self.awaited.entry(*it).or_default() += 1);
    }

    fn next_group(&mut self) -> Option<Started<J>> {
        let (mut jobs, mut hashes, mut members) = (Vec::new(), Vec::new(), 0);
        let (mut own, mut passed) = (HashSet::new(), HashSet::new());
        let mut index = 0;
        while let Some(job) = self
            .waiting
            .get(index)
            .filter(|_| members < GROUP_MEMBERS_MAX)
        {
            let (size, keys) = (job.members().unwrap_or(GROUP_MEMBERS_MAX), job.hashes());
            let added = keys.iter().filter(|it| !own.contains(*it)).count();
            let fits = jobs.is_empty()
                || members + size <= GROUP_MEMBERS_MAX && own.len() + added <= GROUP_KEYS_MAX;
            if !fits
                || keys
                    .iter()
                    .any(|it| self.busy.contains_key(it) || passed.contains(it))
            {
                passed.extend(keys.iter().copied());
                index += 1;
                continue;
            }
            for hash in keys {
                hashes.extend(own.insert(*hash).then_some(*hash));
                if let Entry::Occupied(mut count) = self.awaited.entry(*hash) {
                    *count.get_mut() -= 1;
                    if *count.get() == 0 {
                        count.remove();
                    }
                }
            }
            members += size;
            jobs.extend(self.waiting.remove(index));
        }
        self.busy.extend(hashes.iter().map(|it| (*it, false)));
        (!jobs.is_empty()).then_some(Started { jobs, hashes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A job without a name needs a group of its own.
    struct Job(&'static str, &'static [u64]);

    impl Scheduled for Job {
        fn hashes(&self) -> &[u64] {
            self.1
        }

        fn members(&self) -> Option<usize> {
            (!self.0.is_empty()).then_some(1)
        }
    }

    fn names(groups: &[Started<Job>]) -> Vec<Vec<&'static str>> {
        groups
            .iter()
            .map(|group| group.jobs.iter().map(|it| it.0).collect())
            .collect()
    }

    #[test]
    fn jobs_that_wait_for_a_group_form_the_next_one() {
        let mut schedule = Schedule::default();
        assert!(schedule.push(Job("first", &[1, 2])).is_some());
        assert!(schedule.push(Job("a", &[1])).is_none());
        assert!(schedule.push(Job("b", &[2, 3])).is_none());
        assert!(schedule.push(Job("unrelated", &[4])).is_some());

        assert!(schedule.end(&[4], Vec::new()).is_empty());
        assert_eq!(names(&schedule.end(&[1, 2], Vec::new())), [["a", "b"]]);
        assert!(schedule.end(&[1, 2, 3], Vec::new()).is_empty());
        assert!(schedule.busy.is_empty() && schedule.awaited.is_empty());
    }

    #[test]
    fn a_job_on_two_busy_keys_is_not_overtaken() {
        let mut schedule = Schedule::default();
        assert!(
            schedule.push(Job("left", &[1])).is_some()
                && schedule.push(Job("right", &[2])).is_some()
        );
        assert!(
            schedule.push(Job("both", &[1, 2])).is_none()
                && schedule.push(Job("later", &[1])).is_none()
        );

        assert!(schedule.end(&[1], Vec::new()).is_empty());
        assert!(schedule.push(Job("last", &[1])).is_none());
        assert_eq!(
            names(&schedule.end(&[2], Vec::new())),
            [["both", "later", "last"]]
        );
    }

    #[test]
    fn unfinished_jobs_come_first_and_lone_jobs_stay_alone() {
        let mut schedule = Schedule::default();
        assert!(schedule.push(Job("first", &[1])).is_some());
        assert!(
            schedule.push(Job("", &[1])).is_none() && schedule.push(Job("last", &[1])).is_none()
        );

        assert_eq!(
            names(&schedule.end(&[1], vec![Job("first", &[1, 2])])),
            [["first"]]
        );
        assert_eq!(names(&schedule.end(&[1, 2], Vec::new())), [[""]]);
        assert_eq!(names(&schedule.end(&[1], Vec::new())), [["last"]]);
    }

    #[test]
    fn only_writes_wait_for_a_long_run() {
        let mut schedule = Schedule::default();
        assert!(schedule.push(Job("long", &[1])).is_some() && schedule.holds_up(1, false));
        schedule.note_long(1);
        assert!(
            schedule.holds_up(1, true)
                && !schedule.holds_up(1, false)
                && !schedule.holds_up(2, true)
        );
    }
}
