//! Makes a backup show one moment. After the scan, *rounds* read the changed keys again until few are left. A node then reads
//! the last ones at the *cut*. `docs/internals/import-backup.md` explains the protocol.

use std::{
    cell::{Cell, RefCell},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{TryStreamExt as _, stream};
use tokio::sync::Notify;

use super::{
    changes::{Changes, Name},
    copy::Copier,
};
use crate::{
    clock::{Clock as _, SystemClock},
    exit::Failure,
    output,
    transfer::{
        cluster::{RETRY_TIME, is_transient, unexpected},
        ledger::Page,
        link::{Link, Reply, command},
        writes::text,
    },
};

/// The backup fails after it has begun this many times.
const STARTS_MAX: usize = 10;
const START_PAUSE: Duration = Duration::from_secs(1);
/// The interval at which the backup takes the changed keys from the nodes, and the most pages that it takes at a time.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const POLL_PAGES_MAX: usize = 100;
const CONCURRENT_PAGES: usize = 4;
/// With at most this many changed keys, the cut follows. If the rounds no longer shrink, the second limit applies.
const FEW_KEYS: usize = 1000;
const CUT_KEYS_MAX: usize = 10_000;
/// The backup fails after this many missed cuts. The pause between them doubles.
const CUTS_MAX: u32 = 7;
const CUT_PAUSE: Duration = Duration::from_millis(500);
const PER_KEY_HINT: &str = "repeat the command when there are fewer writes, or set --per-key";

enum Setback {
    /// The nodes may have missed changes, so the backup must begin again.
    Gap,
    Fatal(Failure),
}

impl From<Failure> for Setback {
    fn from(failure: Failure) -> Self {
        Self::Fatal(failure)
    }
}

struct Attempt<'a> {
    copier: &'a Copier<'a>,
    clock: &'a SystemClock,
    /// Identifies the journals of this backup on the nodes.
    id: Bytes,
    /// From the last reply to BACKUP.
    token: Cell<i64>,
    changes: RefCell<Changes>,
}

/// Fills the spool with the state of one moment.
pub(super) async fn copy(copier: &Copier<'_>) -> Result<(), Failure> {
    let clock = SystemClock::new();
    let id = text((clock.system_millis().cast_signed() << 22) | i64::from(std::process::id()));
    for _ in 0..STARTS_MAX {
        let attempt = Attempt {
            copier,
            clock: &clock,
            id: id.clone(),
            token: Cell::new(0),
            changes: RefCell::default(),
        };
        match attempt.run().await {
            Ok(()) => return Ok(()),
            Err(Setback::Fatal(failure)) => return Err(failure),
            Err(Setback::Gap) => copier.cluster.pin_data().await?,
        }
        output::note(
            "a node has failed or joined, or has lost track of the changes, so the backup begins again",
        );
        clock.sleep(START_PAUSE).await;
    }
    let message = format!(
        "the backup has begun {STARTS_MAX} times, and the nodes have lost track of the changes each time"
    );
    Err(Failure::failed(message)
        .with_hint("repeat the command when all nodes are stable, or set --per-key"))
}

impl Attempt<'_> {
    async fn run(&self) -> Result<(), Setback> {
        self.ask(&[text("BACKUP"), text("BEGIN"), self.id.clone()])
            .await?;
        self.polling(self.copier.copy_all()).await?;
        for missed in 0..CUTS_MAX {
            if missed > 0 {
                output::note(
                    "keys have kept changing while writes were paused, so the backup tries again",
                );
                let pause = async {
                    self.clock.sleep(CUT_PAUSE * (1 << (missed - 1))).await;
                    Ok(())
                };
                self.polling(pause).await?;
            }
            self.catch_up().await?;
            if self.cut().await? {
                return Ok(());
            }
        }
        let message = format!(
            "{CUTS_MAX} pauses of writes were too short to read the keys that keep changing"
        );
        Err(Failure::failed(message).with_hint(PER_KEY_HINT).into())
    }

    /// Executes rounds until few changed keys are left.
    async fn catch_up(&self) -> Result<(), Setback> {
        let (mut least, mut shrunk_at) = (usize::MAX, self.clock.monotonic());
        while self.changes.borrow().len() > 0 {
            let (mut round, mut offset) = (self.changes.borrow_mut().take_round()?, 0);
            let note = |database, key: &Bytes, bytes| {
                self.changes.borrow_mut().note_read(database, key, bytes)
            };
            let copy = async |page: Page| self.copier.copy(page.database, &page.keys, &note).await;
            let pages = stream::iter(std::iter::from_fn(|| round.read(&mut offset).transpose()));
            self.polling(pages.try_for_each_concurrent(CONCURRENT_PAGES, &copy))
                .await?;
            let (count, now) = (self.changes.borrow().len(), self.clock.monotonic());
            let has_shrunk = count < least - least / 10;
            if count <= FEW_KEYS || !has_shrunk && count <= CUT_KEYS_MAX {
                break;
            } else if has_shrunk {
                (least, shrunk_at) = (count, now);
            } else if now > shrunk_at + RETRY_TIME {
                let failure = Failure::failed("keys change faster than the backup reads them");
                return Err(failure.with_hint(PER_KEY_HINT).into());
            }
            if self.copier.tally.is_progress_due() {
                output::note(&format!("reading {count} changed keys again"));
            }
        }
        Ok(())
    }

    /// Executes `work`, and collects the changed keys up to its end. The journals of the nodes thus stay small.
    async fn polling(
        &self,
        work: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Setback> {
        let ended = Notify::new();
        let work = async {
            work.await?;
            ended.notify_one();
            Ok(())
        };
        let poll = async {
            loop {
                let has_ended = tokio::select! {
                    biased;
                    () = ended.notified() => true,
                    () = self.clock.sleep(POLL_INTERVAL) => false,
                };
                for _ in 0..POLL_PAGES_MAX {
                    if !self.ask(&self.command("CHANGES")).await? {
                        break;
                    }
                }
                if has_ended {
                    return Ok::<_, Setback>(());
                }
            }
        };
        futures_util::future::try_join(work, poll).await.map(drop)
    }

    fn command(&self, step: &str) -> Vec<Bytes> {
        vec![
            text("BACKUP"),
            text(step),
            self.id.clone(),
            text(self.token.get()),
        ]
    }

    /// Executes a command that returns changed keys. Returns whether the nodes have more.
    async fn ask(&self, parts: &[Bytes]) -> Result<bool, Setback> {
        let (mut reply, commands) = (Reply::Null, [command(parts)]);
        let keep = |_, it| {
            reply = it;
            Ok(())
        };
        self.copier.cluster.execute(0, &commands, keep).await?;
        self.add_changes(&reply)
    }

    fn add_changes(&self, reply: &Reply) -> Result<bool, Setback> {
        let [
            Reply::Integer(token),
            Reply::Integer(has_more),
            Reply::Array(names),
        ] = reply.items()
        else {
            return Err(match reply {
                Reply::Null => Setback::Gap,
                Reply::Error(error) if error.starts_with("ERR unknown command") => {
                    unexpected(reply)
                        .with_hint("upgrade all nodes first, or set --per-key")
                        .into()
                }
                _ => unexpected(reply).into(),
            });
        };
        for name in names.chunks(2) {
            let (database, key) = name_in(name).ok_or_else(|| unexpected(reply))?;
            self.changes.borrow_mut().add(database, &key)?;
        }
        self.token.set(*token);
        Ok(*has_more == 1)
    }

    /// Returns whether the spool is complete.
    async fn cut(&self) -> Result<bool, Setback> {
        let (names, mut parts) = (self.changes.borrow_mut().take_all()?, self.command("CUT"));
        parts.extend(
            names
                .iter()
                .flat_map(|(database, key)| [text(database), key.clone()]),
        );
        if let Ok(mut link) = self.copier.cluster.take_link().await?
            && link.send(&command(&parts)).await.is_ok()
            && self.receive_cut(&mut link).await?
        {
            return Ok(true);
        }
        // If the reply was lost, the next poll tells whether it had keys.
        for (database, key) in names {
            self.changes.borrow_mut().add(database, &key)?;
        }
        Ok(false)
    }

    /// Saves the values of a cut one by one, because they can be large. Returns whether the cut was reached.
    async fn receive_cut(&self, link: &mut Link) -> Result<bool, Setback> {
        let Ok(length) = link.receive_length().await else {
            return Ok(false);
        };
        let (mut items, mut is_reached) = (Vec::new(), false);
        for index in 0..length.unwrap_or(1) {
            let Ok(item) = link.receive().await else {
                return Ok(false);
            };
            match (item.items(), length) {
                (_, None) if item.error().is_some_and(is_transient) => return Ok(false),
                (_, None) => return self.add_changes(&item).map(|_| false),
                _ if index == 0 && item.string() == "cut" => is_reached = true,
                ([name @ .., value], _) if is_reached => {
                    let (database, key) = name_in(name).ok_or_else(|| unexpected(&item))?;
                    self.copier.save(database, &key, value)?;
                }
                _ => items.push(item),
            }
        }
        if !is_reached {
            self.add_changes(&Reply::Array(items))?;
        }
        Ok(is_reached)
    }
}

fn name_in(replies: &[Reply]) -> Option<Name> {
    match replies {
        [Reply::Integer(database), Reply::Text(key)] => {
            Some((u8::try_from(*database).ok()?, key.clone()))
        }
        _ => None,
    }
}
