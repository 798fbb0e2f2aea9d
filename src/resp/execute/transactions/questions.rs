//! The *questions* of a transaction: its commands on the whole cluster.
//!
//! A question on all keys, such as DBSIZE, is asked during the attempt, and its reply then gets the transaction's own changes. A
//! flush deletes the keys that the attempt has found. Other questions, such as PUBLISH, are executed after the commit.

use super::{ClientTransaction, Item};
use crate::{
    coordinator::transaction::Need,
    key::{DATABASES, Database},
    resp::{
        commands::command::{ChannelCommand, Question},
        execute::{
            pending_keys::{self, is_on_all_keys},
            requests::Requests,
            scripts::TransactionState,
            transaction_limits::QUESTIONS_MAX,
            workspace::Workspace,
        },
        push::pubsub,
        wire::{
            fault::Fault,
            reply::{OK, Reply},
        },
    },
};

/// A question that is executed after the commit, with its place in the transaction.
pub(super) type Deferred = (usize, Database, Question);

/// Whether `question`, asked in the database `selected`, deletes the keys of `database`.
fn flushes(question: &Question, selected: Database, database: Database) -> bool {
    matches!(question, Question::FlushAll) || question.is_flush() && selected == database
}

impl ClientTransaction {
    /// The questions with their places.
    pub(super) fn questions(&self) -> impl Iterator<Item = (usize, Database, &Question)> {
        let items = self.items.iter().enumerate();
        items.filter_map(|(place, item)| match item {
            Item::Ask(database, question) => Some((place, *database, question)),
            _ => None,
        })
    }

    pub(super) fn has_questions(&self) -> bool {
        self.questions().next().is_some()
    }

    pub(super) fn has_flush(&self) -> bool {
        self.questions().any(|it| it.2.is_flush())
    }

    /// Whether a command before this place flushes the database.
    pub(super) fn flushes_before(&self, place: usize, database: Database) -> bool {
        let mut earlier = self.questions().take_while(|it| it.0 < place);
        earlier.any(|(_, selected, asked)| flushes(asked, selected, database))
    }

    pub(super) fn flushed_databases(&self) -> impl Iterator<Item = Database> {
        let all = (0..DATABASES).filter_map(Database::new);
        all.filter(|it| {
            (self.questions()).any(|(_, selected, asked)| flushes(asked, selected, *it))
        })
    }
}

impl Requests {
    /// Removes the questions that are executed after the commit. If the transaction neither uses nor watches a key, these are all.
    pub(super) fn defer_questions(
        &self,
        transaction: &mut ClientTransaction,
    ) -> Result<Vec<Deferred>, Fault> {
        let is_script = |item: &Item| matches!(item, Item::Script(_));
        let last_script = transaction.items.iter().rposition(is_script);
        let has_keys = last_script.is_some() || transaction.declared_keys().next().is_some();
        let mut deferred = Vec::new();
        for (place, item) in transaction.items.iter_mut().enumerate() {
            if let Item::Ask(database, question) = item
                && !(has_keys && is_on_all_keys(question))
            {
                if let Question::LoadScript(text) = question
                    && Some(place) < last_script
                {
                    // A later command may call the script. SCRIPT LOAD reports an invalid text itself.
                    let _invalid = self.route.port.scripts.load(text);
                }
                deferred.push((place, *database, question.clone()));
                *item = Item::Answer(Reply::Null);
            }
        }
        match transaction.questions().count() {
            count if count > QUESTIONS_MAX => Err(Fault::Described(format!(
                "ERR transaction exceeds maximum allowed size: it has {count} commands on all keys, and the limit is {QUESTIONS_MAX}"
            ))),
            _ => Ok(deferred),
        }
    }

    /// Executes deferred questions, and puts their replies into those of the transaction. Messages are published last.
    pub(super) async fn ask_deferred(&self, deferred: Vec<Deferred>, replies: &mut [Reply]) {
        let (mut places, mut messages) = (Vec::new(), Vec::new());
        for (place, database, question) in deferred {
            if let Question::Channels(message @ ChannelCommand::Publish(..)) = question {
                places.push(place);
                messages.push(message);
            } else {
                let renewed = self.with_new_deadline();
                let reply = renewed.ask_for_client(&self.route.guard.keyspace, database, question);
                replies[place] = Box::pin(reply).await;
            }
        }
        let counts = pubsub::execute_all(&self.route.guard, self.trace.as_deref(), messages).await;
        for (place, count) in places.into_iter().zip(counts) {
            replies[place] = count;
        }
    }
}

/// Executes the question at this place of a transaction in a run.
#[cold]
pub(super) fn apply(
    state: &mut TransactionState,
    (place, database, question): (usize, Database, &Question),
    transaction: &ClientTransaction,
) -> Reply {
    if question.is_flush() {
        flush(&mut state.workspace, |it| flushes(question, database, it));
        return OK;
    }
    // After a flush, the database has only the keys that the transaction has written since.
    let is_flushed = transaction.flushes_before(place, database);
    let seed = xxhash_rust::xxh3::xxh3_64_with_seed(&place.to_le_bytes(), transaction.caller.seed);
    let answer = match question {
        Question::RandomKey if is_flushed => {
            pending_keys::random_key(&state.workspace, database, 0, seed)
        }
        Question::RandomKey => state.answers.random_key(database, &state.workspace, seed).0,
        _ if !is_flushed => state.cluster_replies.get(&place).cloned(),
        Question::Count => {
            let changed = state.workspace.changed_keys(database);
            Some(Reply::Integer(
                changed.map(|it| i64::from(it.existed)).sum(),
            ))
        }
        Question::Keys(_) => Some(Reply::Array(Vec::new())),
        _ => Some(Reply::Array(vec![
            Reply::text("0"),
            Reply::Array(Vec::new()),
        ])),
    };
    let answer = answer.unwrap_or(Reply::Null);
    pending_keys::adapt(question, answer, &state.workspace, database)
}

/// Deletes the workspace's keys in these databases.
fn flush(workspace: &mut Workspace, is_flushed: impl Fn(Database) -> bool) {
    for place in 0..workspace.len() {
        let key = workspace.key(place).clone();
        if is_flushed(Database::of_stored(key.bytes()).0) && !Database::is_internal(key.bytes()) {
            let existed = workspace.entry(&key, Need::Presence).delete();
            workspace.note_events(&key, [existed.then_some("del"), None, None]);
        }
    }
}
