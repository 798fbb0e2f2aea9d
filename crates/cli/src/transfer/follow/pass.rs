//! A *pass* makes the cluster equal to the source without invalidations. It runs in steps, between which changes are applied.

use bytes::Bytes;

use super::{Extras, Follower, changes::INTERVAL};
use crate::{
    clock::Clock as _,
    exit::Failure,
    output,
    transfer::{
        importer::{EXPIRY_MARGIN_MILLIS, in_cluster, lost},
        ledger::Ledger,
        link::Reply,
        source::{Query, Scan},
        tally::name_of,
    },
};

/// The stages in their order. An offset is one in a ledger.
pub(super) enum Stage {
    /// Only in the first pass: examines the keys that the cluster has already, in these databases.
    Extras { databases: Vec<u8>, cursor: Bytes },
    /// Writes a new ledger. Unless `copies` is set, it only removes the duplicates of the old one.
    Scan {
        scan: Scan,
        old: Ledger,
        copies: bool,
    },
    /// Deletes the keys of the old ledger that the source no longer has.
    Prune { old: Ledger, offset: u64 },
    /// Checks that the cluster has the keys of the ledger, up to the offset `end`.
    Verify { offset: u64, end: u64 },
}

impl Follower<'_> {
    pub(super) fn first_stage(&self) -> Stage {
        let databases = self
            .server
            .databases
            .iter()
            .filter_map(|it| in_cluster(*it))
            .collect();
        Stage::Extras {
            databases,
            cursor: "0".into(),
        }
    }

    pub(super) async fn scan_stage(&mut self, copies: bool) -> Result<Stage, Failure> {
        if copies {
            self.importer.tally.keys.set(0);
        }
        let scan = Scan::begin(&mut self.server).await?;
        self.databases.extend(scan.databases());
        Ok(Stage::Scan {
            scan,
            old: self.importer.ledger.take(),
            copies,
        })
    }

    pub(super) fn verify_stage(&mut self) -> Stage {
        self.verified_evictions = self.evictions;
        Stage::Verify {
            offset: 0,
            end: self.importer.ledger.borrow().bytes,
        }
    }

    /// Handles about `pages` thousand keys. Returns the rest of the pass.
    pub(super) async fn step(
        &mut self,
        mut stage: Stage,
        pages: usize,
    ) -> Result<Option<Stage>, Failure> {
        if let Stage::Scan {
            scan, copies: true, ..
        } = &mut stage
        {
            Self::copy(
                self.importer,
                &mut self.watchlist,
                self.clock,
                scan.keys(&mut self.server, pages),
            )
            .await?;
        }
        for _ in 0..pages {
            if self.server.is_withholding() {
                break;
            }
            stage = match stage {
                Stage::Extras { databases, cursor } => {
                    self.examine_extras(databases, &cursor).await?
                }
                Stage::Scan { scan, old, .. } if scan.is_finished() => {
                    if !scan.was_undisturbed(&mut self.server).await? {
                        self.copy_due = Some(
                            "the source has reconnected, changed its servers or moved slots during the copy",
                        );
                    }
                    self.compact_bytes = self.importer.ledger.borrow().bytes;
                    Stage::Prune { old, offset: 0 }
                }
                Stage::Scan {
                    mut scan,
                    old,
                    copies,
                } => {
                    if !copies
                        && let Some((database, keys)) = scan.next_page(&mut self.server).await?
                    {
                        self.record(database, &keys)?;
                    }
                    Stage::Scan { scan, old, copies }
                }
                Stage::Prune {
                    mut old,
                    mut offset,
                } => match old.read(&mut offset)? {
                    Some(page) => {
                        let (gone, present) =
                            self.split_by_life(page.database, page.keys, -1).await?;
                        self.apply(&[page.database.into()], gone).await?;
                        // A disturbed scan may have missed them.
                        if self.copy_due.is_some() {
                            self.record(page.database.into(), &present)?;
                        }
                        Stage::Prune { old, offset }
                    }
                    None => self.verify_stage(),
                },
                Stage::Verify { mut offset, end } => {
                    let page = self.importer.ledger.borrow_mut().read(&mut offset)?;
                    if let Some(page) = page {
                        let missing = self.importer.missing(&page).await?;
                        self.check_missing(page.database, missing).await?;
                    }
                    if offset >= end {
                        return Ok(None);
                    }
                    Stage::Verify { offset, end }
                }
            };
        }
        Ok(Some(stage))
    }

    /// Fails if the source has lost keys. Otherwise ends the pass, because its values were withheld, and requests another one.
    pub(super) async fn audit(&mut self, stage: Option<Stage>) -> Result<Option<Stage>, Failure> {
        let rest = match stage {
            Some(Stage::Extras { .. }) => stage,
            Some(Stage::Scan { old, .. } | Stage::Prune { old, .. }) => {
                self.importer.ledger.borrow_mut().append_all(old)?;
                None
            }
            Some(Stage::Verify { .. }) | None => None,
        };
        if self.in_sync_at.take().is_some() {
            output::note("not in sync: checking that the source still has its keys");
        }
        let has_changed =
            |key: &[u8]| self.changes.borrow().contains(key) || self.watchlist.is_waiting(key);
        self.importer
            .audit(&mut self.server, 0, has_changed)
            .await?;
        self.copy_due = Some("the source may have restarted");
        Ok(rest)
    }

    /// Adds keys to the ledger without writing them.
    pub(super) fn record(&mut self, database: u64, keys: &[Bytes]) -> Result<(), Failure> {
        let keys = keys
            .iter()
            .filter(|it| !self.importer.tally.has_skipped(database, it));
        in_cluster(database).map_or(Ok(()), |it| {
            self.importer
                .ledger
                .borrow_mut()
                .append(it, keys.map(|key| (key, None)))
        })
    }

    /// Divides keys into those that the source lacks or has for at most `millis`, and the others.
    async fn split_by_life(
        &mut self,
        database: u8,
        keys: Vec<Bytes>,
        millis: i64,
    ) -> Result<(Vec<Bytes>, Vec<Bytes>), Failure> {
        let (mut gone, mut present) = (Vec::new(), Vec::new());
        self.server.request(Query::Expiry, database.into(), keys);
        while let Some(answer) = self.server.next_answer().await? {
            match answer.replies[0] {
                Reply::Integer(left) if left != -1 && left <= millis => gone.push(answer.key),
                _ => present.push(answer.key),
            }
        }
        Ok((gone, present))
    }

    /// Records a page of the cluster's keys, so that the pass deletes them if the source does.
    async fn examine_extras(
        &mut self,
        mut databases: Vec<u8>,
        cursor: &[u8],
    ) -> Result<Stage, Failure> {
        let Some(&database) = databases.last() else {
            return self.scan_stage(true).await;
        };
        let (cursor, mut keys) = self.importer.cluster.scan(database, cursor).await?;
        if self.extras == Extras::Keep {
            let extras;
            (extras, keys) = self.split_by_life(database, keys, -1).await?;
            if let Some(key) = extras.first().filter(|_| self.kept_extras == 0) {
                output::warn([format!(
                    "the cluster has keys that the source lacks, such as {}. They stay. If an earlier import has left them, repeat the command with --delete-extra",
                    name_of(database.into(), key)
                )]);
            }
            self.kept_extras += extras.len();
        }
        self.databases
            .extend(keys.first().map(|_| u64::from(database)));
        self.record(database.into(), &keys)?;
        self.importer.adopt(database, &keys)?;
        databases.pop_if(|_| cursor == "0");
        Ok(Stage::Extras { databases, cursor })
    }

    /// Fails if the cluster has lost one of these keys: the source has it, and has not changed it since its copy.
    async fn check_missing(&mut self, database: u8, missing: Vec<Bytes>) -> Result<(), Failure> {
        let (_, present) = self
            .split_by_life(database, missing, EXPIRY_MARGIN_MILLIS)
            .await?;
        let asked_at = self.clock.monotonic();
        while !present.is_empty() && self.heard_until()?.is_some_and(|it| it < asked_at) {
            self.clock.sleep(INTERVAL).await;
        }
        let changes = self.changes.borrow();
        let is_lost = |key: &&Bytes| {
            !changes.contains(key)
                && !self.watchlist.is_waiting(key)
                && !self.importer.tally.has_skipped(database.into(), key)
        };
        // After a gap, another pass follows.
        match present
            .iter()
            .find(is_lost)
            .filter(|_| changes.gap.or(self.copy_due).is_none())
        {
            Some(key) => Err(lost("some", &name_of(database.into(), key))),
            None => Ok(()),
        }
    }
}
