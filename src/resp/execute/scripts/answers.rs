//! The replies to the *questions* of scripts: commands on all keys, such as SCAN and DBSIZE.
//!
//! A run that lacks a reply gets a placeholder, and is repeated. For SCAN, the node reads ahead a growing number of pages. A
//! loop over all pages thus needs only a logarithmic number of runs, whose total cost is linear.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter::{from_fn, once},
    time::Duration,
};

use bytes::Bytes;

use super::load_time::LoadTime;
use crate::{
    key::{Database, Key},
    keyspace::Keyspace,
    resp::{
        commands::command::{ChannelCommand, Question},
        execute::{
            pending_keys::{self, is_on_all_keys, listed_names},
            requests::Requests,
            sample::Sample,
            transaction_limits::{CONCURRENT_REQUESTS, SMALL_KEYS_MAX},
            workspace::{UNDECLARED_BYTES, Workspace},
        },
        push::pubsub,
        wire::{fault::Fault, reply::Reply},
    },
    workers::yield_to_ready_tasks,
};

/// Each time that a run lacks a page, the node reads this many times as many pages as before.
const PAGES_GROWTH: usize = 4;
/// After a script has timed out on placeholders, the node asks only this many questions. The number grows by a factor each time.
const QUOTA_MIN: usize = 64;
const QUOTA_GROWTH: usize = 8;

/// A database, and the arguments of a command.
pub(super) type Asked = (Database, Vec<Bytes>);

enum Answer {
    Missing,
    /// The node asks the question only if another run needs it.
    Postponed,
    Known(Reply),
}

#[derive(Default)]
pub(in crate::resp) struct Answers {
    replies: BTreeMap<Asked, Answer>,
    missing: Vec<(Asked, Question)>,
    /// The keys for RANDOMKEY, and the databases of which a run has needed more.
    samples: BTreeMap<Database, Sample>,
    exhausted: BTreeSet<Database>,
    /// The questions whose replies list keys that no run has been prepared for.
    listings: Vec<Asked>,
    /// Number of pages that the node has read for the last missing page.
    pages: usize,
    /// Number of questions that [`Self::postpone_excess`] has last kept.
    quota: usize,
    has_asked: bool,
}

impl Answers {
    pub(super) fn get(&self, asked: &Asked) -> Option<&Reply> {
        match self.replies.get(asked)? {
            Answer::Known(reply) => Some(reply),
            Answer::Missing | Answer::Postponed => None,
        }
    }

    /// Notes a question as missing.
    pub(super) fn request(&mut self, asked: Asked, question: Question, workspace: &mut Workspace) {
        if matches!(self.replies.get(&asked), None | Some(Answer::Postponed)) {
            self.set(&asked, Answer::Missing, workspace);
            self.missing.push((asked, question));
        }
    }

    /// Keeps only the first missing questions. Call this if a script has timed out on placeholders. It may be in a loop that an
    /// early reply ends.
    pub(super) fn postpone_excess(&mut self) {
        self.quota = self.quota.saturating_mul(QUOTA_GROWTH).max(QUOTA_MIN);
        for (asked, _) in self.missing.drain(self.quota.min(self.missing.len())..) {
            self.replies.insert(asked, Answer::Postponed);
        }
    }

    /// The reply to RANDOMKEY, and the number of keys that were examined. Without a reply, notes the question as missing.
    pub(in crate::resp) fn random_key(
        &mut self,
        database: Database,
        workspace: &Workspace,
        seed: u64,
    ) -> (Option<Reply>, usize) {
        let mut examined = 0;
        let exists = |key: &Key| {
            examined += 1;
            workspace.may_exist(key)
        };
        let sample = self.samples.get(&database);
        let Some((stored, others)) = sample.and_then(|it| Some((it.pick(seed, exists)?, it.len())))
        else {
            self.exhausted.insert(database);
            return (None, examined);
        };
        let others = if stored == Reply::Null { 0 } else { others };
        // A pass over a large workspace for each call would make a loop quadratic.
        if others > 0 && workspace.len() > SMALL_KEYS_MAX {
            return (Some(stored), examined);
        }
        let created = pending_keys::random_key(workspace, database, others, seed);
        (created.or(Some(stored)), examined + workspace.len())
    }

    pub(in crate::resp) fn has_missing(&self) -> bool {
        !self.missing.is_empty() || !self.exhausted.is_empty()
    }

    /// The missing questions on all keys, each with its database.
    pub(in crate::resp) fn missing_on_all_keys(
        &self,
    ) -> impl Iterator<Item = (Database, &Question)> {
        let on_all_keys = self.missing.iter().filter(|it| is_on_all_keys(&it.1));
        let samples = self.exhausted.iter().map(|it| (*it, &Question::RandomKey));
        (on_all_keys.map(|it| (it.0.0, &it.1))).chain(samples)
    }

    fn insert(&mut self, asked: &Asked, reply: Reply, workspace: &mut Workspace) {
        workspace.charge(reply.encoded_bytes());
        self.set(asked, Answer::Known(reply), workspace);
    }

    fn set(&mut self, asked: &Asked, answer: Answer, workspace: &mut Workspace) {
        if self.replies.insert(asked.clone(), answer).is_none() {
            workspace.charge(asked.1.iter().map(Bytes::len).sum::<usize>() + UNDECLARED_BYTES);
        }
    }

    /// Takes the keys that SCAN and KEYS have listed since the last call.
    pub(super) fn take_listed(&mut self) -> impl Iterator<Item = Key> {
        let replies = &self.replies;
        self.listings.drain(..).flat_map(move |asked| {
            let names = match replies.get(&asked) {
                Some(Answer::Known(Reply::Array(page))) => match &page[..] {
                    [_, Reply::Array(names)] => &names[..],
                    names => names,
                },
                _ => &[],
            };
            listed_names(names).map(move |name| Key::new(asked.0.stored(name.clone())))
        })
    }

    /// Asks the missing questions, until the workspace is too large.
    ///
    /// # Errors
    /// If a question remains after the time is used up.
    pub(in crate::resp) async fn load(
        &mut self,
        requests: &Requests,
        keyspace: &Keyspace,
        workspace: &mut Workspace,
        time: &mut LoadTime,
    ) -> Result<(), Fault> {
        for database in std::mem::take(&mut self.exhausted) {
            self.load_sample(database, requests, keyspace, workspace, time)
                .await?;
        }
        let mut missing = std::mem::take(&mut self.missing).into_iter().peekable();
        while let Some((asked, question)) = missing.next().filter(|_| !workspace.is_too_large()) {
            // The node may have read the page ahead.
            if self.get(&asked).is_some() {
                continue;
            }
            time.check()?;
            if count_of(&question).is_none() {
                self.load_pages(asked, question, requests, keyspace, workspace, time)
                    .await;
                continue;
            }
            let next_count = || missing.next_if(|it| count_of(&it.1).is_some());
            let counts = once((asked, question)).chain(from_fn(next_count));
            let counts = counts.take(CONCURRENT_REQUESTS).collect();
            self.load_counts(counts, requests, workspace, time).await;
        }
        Ok(())
    }

    /// Lets a sample grow by a factor, or until it ends.
    async fn load_sample(
        &mut self,
        database: Database,
        requests: &Requests,
        keyspace: &Keyspace,
        workspace: &mut Workspace,
        time: &mut LoadTime,
    ) -> Result<(), Fault> {
        let mut sample = (self.samples.remove(&database)).unwrap_or_else(|| Sample::new(database));
        let enough = sample.len() * PAGES_GROWTH;
        while sample.len() <= enough && !sample.has_ended() && !workspace.is_too_large() {
            time.check()?;
            let page = requests.extend_sample(keyspace, &mut sample);
            let (bytes, taken) = self.timed(requests, page).await;
            workspace.charge(bytes);
            time.note_sample(taken);
        }
        self.samples.insert(database, sample);
        Ok(())
    }

    /// Asks concurrently for the numbers of subscribers of channels.
    async fn load_counts(
        &mut self,
        counts: Vec<(Asked, Question)>,
        requests: &Requests,
        workspace: &mut Workspace,
        time: &mut LoadTime,
    ) {
        let commands = counts
            .iter()
            .filter_map(|it| count_of(&it.1).cloned())
            .collect();
        let replies =
            pubsub::execute_all(&requests.route.guard, requests.trace.as_deref(), commands);
        let (replies, taken) = self.timed(requests, replies).await;
        time.note_question(taken);
        for ((asked, _), reply) in counts.iter().zip(replies) {
            self.insert(asked, reply, workspace);
        }
    }

    /// Asks one question. For SCAN, also reads further pages.
    async fn load_pages(
        &mut self,
        mut asked: Asked,
        mut question: Question,
        requests: &Requests,
        keyspace: &Keyspace,
        workspace: &mut Workspace,
        time: &mut LoadTime,
    ) {
        let lists_keys = matches!(question, Question::Scan(_) | Question::Keys(_));
        // Only a later page shows that the script is in a loop.
        let is_loop = matches!(&question, Question::Scan(options) if options.cursor != 0);
        if is_loop {
            self.pages = self.pages.max(1).saturating_mul(PAGES_GROWTH);
        }
        for _ in 0..if is_loop { self.pages } else { 1 } {
            let renewed = requests.with_new_deadline();
            let reply = renewed.ask_cluster(keyspace, asked.0, question.clone());
            let (reply, taken) = self.timed(requests, reply).await;
            let next = next_cursor(&reply);
            self.insert(&asked, reply, workspace);
            self.listings.extend(lists_keys.then(|| asked.clone()));
            let (Question::Scan(options), Some((cursor, text))) = (&mut question, next) else {
                time.note_question(taken);
                return;
            };
            time.note_page(asked.0, options.cursor, cursor, taken);
            (options.cursor, asked.1[1]) = (cursor, text);
            if self.get(&asked).is_some() || workspace.is_too_large() || time.check().is_err() {
                return;
            }
        }
    }

    /// Returns the output of `ask`, and the time that it took. A single node answers without waiting, so other tasks run between
    /// two questions.
    async fn timed<T>(
        &mut self,
        requests: &Requests,
        ask: impl Future<Output = T>,
    ) -> (T, Duration) {
        let clock = &requests.route.guard.clock;
        let began = clock.monotonic();
        if std::mem::replace(&mut self.has_asked, true) {
            yield_to_ready_tasks().await;
        }
        let output = ask.await;
        (output, clock.monotonic().saturating_sub(began))
    }
}

/// The command, if the question counts the subscribers of one channel.
fn count_of(question: &Question) -> Option<&ChannelCommand> {
    match question {
        Question::Channels(command @ ChannelCommand::Reach(_)) => Some(command),
        Question::Channels(command @ ChannelCommand::Subscribers(channels))
            if channels.len() == 1 =>
        {
            Some(command)
        }
        _ => None,
    }
}

/// The cursor in a page of SCAN, as a number and as text. `None` for the last page and for an error.
pub(in crate::resp) fn next_cursor(reply: &Reply) -> Option<(u64, Bytes)> {
    let Reply::Array(page) = reply else {
        return None;
    };
    let text = listed_names(page).next()?;
    let cursor: u64 = str::from_utf8(text).ok()?.parse().ok()?;
    (cursor != 0).then(|| (cursor, text.clone()))
}
