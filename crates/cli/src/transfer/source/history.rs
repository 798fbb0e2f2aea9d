//! Tells whether a server of the source continues the data that it has had, or may have lost it.

use std::collections::BTreeMap;

/// What INFO says about the origin of a server's data. Without INFO, the strings are empty.
#[derive(Clone, Default)]
pub(super) struct History {
    pub(super) run_id: String,
    /// The server's time in seconds since the Unix epoch. `None` before Redis 6.2.
    pub(super) now_seconds: Option<i64>,
    pub(super) uptime_seconds: i64,
    /// The replication id and offset.
    pub(super) id: String,
    pub(super) offset: i64,
    /// After a failover, the replication id of the former primary, and the first offset that is not from it.
    pub(super) former: (String, i64),
    /// For a replica, the address of its primary.
    pub(super) primary: Option<String>,
}

/// The histories of a source's servers, by address.
pub(super) type Histories = BTreeMap<String, History>;

/// Why keys that the source lacks may be lost instead of deleted. The stronger reason is higher.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::transfer) enum Doubt {
    /// A server has left, or a connection has broken and the server refuses INFO.
    Unknown,
    /// A server has restarted, or has replaced its data with that of another one.
    Restarted,
}

impl History {
    fn continues(&self, old: &Self) -> bool {
        let is_same_primary = self.run_id == old.run_id && self.primary.is_none();
        let has_all_writes = self.id == old.id && self.offset >= old.offset
            || self.former.0 == old.id && self.former.1 > old.offset;
        is_same_primary || !old.id.is_empty() && has_all_writes && !self.has_started_after(old)
    }

    /// A restarted primary takes its replication id from its snapshot, so it looks like a promoted replica. It may lack the
    /// writes that have followed `old`.
    fn has_started_after(&self, old: &Self) -> bool {
        let times = self.now_seconds.zip(old.now_seconds);
        self.run_id != old.run_id
            && times.is_some_and(|(now, then)| now - self.uptime_seconds >= then)
    }
}

pub(super) fn doubt_between(old: &Histories, new: &Histories) -> Option<Doubt> {
    let ended = old
        .iter()
        .filter(|(_, old)| !new.values().any(|it| it.continues(old)));
    let doubts = ended.map(|(address, _)| match new.contains_key(address) {
        true => Doubt::Restarted,
        false => Doubt::Unknown,
    });
    doubts.max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_process_or_a_complete_replica_continues_a_history() {
        let server =
            |address: &str, run_id: &str, id: &str, former: (&str, i64), is_replica: bool| {
                let history = History {
                    run_id: run_id.to_owned(),
                    id: id.to_owned(),
                    offset: 100,
                    former: (former.0.to_owned(), former.1),
                    primary: is_replica.then(String::new),
                    ..History::default()
                };
                Histories::from([(address.to_owned(), history)])
            };
        let old = server("a", "1", "x", ("", -1), false);
        for (new, doubt) in [
            (server("a", "1", "y", ("", -1), false), None),
            (server("a", "1", "x", ("", -1), true), None),
            (server("b", "2", "y", ("x", 101), false), None),
            (
                server("b", "2", "y", ("x", 100), false),
                Some(Doubt::Unknown),
            ),
            (
                server("a", "2", "y", ("x", 50), false),
                Some(Doubt::Restarted),
            ),
            (
                server("a", "1", "y", ("", -1), true),
                Some(Doubt::Restarted),
            ),
        ] {
            assert_eq!(doubt_between(&old, &new), doubt);
        }
    }

    #[test]
    fn a_primary_that_restarts_from_a_snapshot_is_no_promoted_replica() {
        let old = History {
            run_id: "1".to_owned(),
            now_seconds: Some(1000),
            id: "x".to_owned(),
            offset: 100,
            ..History::default()
        };
        for (uptime_seconds, continues) in [(5, false), (60, true)] {
            let new = History {
                run_id: "2".to_owned(),
                now_seconds: Some(1005),
                uptime_seconds,
                id: "y".to_owned(),
                former: ("x".to_owned(), 101),
                ..History::default()
            };
            assert_eq!(new.continues(&old), continues);
        }
    }
}
