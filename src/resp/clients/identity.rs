//! The user of a connection, and its permissions.

use crate::{
    frontend::RequestGuard,
    key::Database,
    notifications::{Topic, TopicKind},
    pattern::Pattern,
    resp::{
        commands::{
            command::{ChannelCommand, Credentials, Keys, ParsedCommand, Question, SessionCommand},
            tracking::INVALIDATIONS,
        },
        wire::fault::Fault,
    },
    security::{Access, Accounts, Denied},
};

/// The name that clients send with `HELLO` if only a password is configured. It identifies no user, so the token alone
/// identifies the client.
const DEFAULT_USER: &[u8] = b"default";

/// The identity of a client.
pub(in crate::resp) struct Identity {
    access: Access,
    is_certified: bool,
    credentials: Option<Credentials>,
    /// The value of [`Accounts::changes`] for which `access` is valid.
    accounts_changes: u64,
}

/// Whether a client may send this command before it authenticates.
pub(in crate::resp) const fn is_allowed_unauthenticated(parsed: &ParsedCommand) -> bool {
    matches!(
        parsed,
        ParsedCommand::Session(
            SessionCommand::Authenticate(_)
                | SessionCommand::Hello { .. }
                | SessionCommand::Quit
                | SessionCommand::Reset
        )
    )
}

/// Checks the permission to execute a command that is not limited to certain keys.
pub(in crate::resp) fn authorize_question(
    access: &Access,
    question: &Question,
) -> Result<(), Denied> {
    match question {
        Question::Scan(options) => {
            let pattern = options.pattern.as_ref();
            access.scan(&pattern.map(Pattern::prefix).unwrap_or_default())
        }
        Question::Keys(pattern) => access.scan(&pattern.prefix()),
        Question::RandomKey
        | Question::Count
        | Question::DataId
        | Question::Backup(_)
        | Question::SetEvents(_)
        | Question::Flush
        | Question::FlushAll
        | Question::FlushScripts
        | Question::KillScripts => access.all_keys(),
        Question::Copies { .. } | Question::LoadScript(_) | Question::AreLoaded(_) => Ok(()),
        Question::Channels(command) => match command {
            ChannelCommand::Publish(channel, _) | ChannelCommand::Reach(channel) => {
                access.key(true, &Database::DEFAULT.stored(channel.name.clone()))
            }
            ChannelCommand::Subscribers(channels) => channels
                .iter()
                .try_for_each(|it| authorize_topic(access, it)),
            ChannelCommand::List(_, pattern) => access.scan(&pattern.prefix()),
            ChannelCommand::PatternCount => Ok(()),
        },
    }
}

/// Checks the permission to subscribe. A user's key prefixes also apply to channels.
pub(in crate::resp) fn authorize_topic(access: &Access, topic: &Topic) -> Result<(), Denied> {
    match topic.kind {
        TopicKind::Pattern => access.scan(&Pattern(topic.name.clone()).prefix()),
        TopicKind::Channel if topic.name == INVALIDATIONS => Ok(()),
        TopicKind::Channel | TopicKind::ShardChannel => access.scan(&topic.name),
    }
}

impl Identity {
    /// The identity of a client before it authenticates. `is_certified` is whether the connection has a valid client
    /// certificate.
    pub(in crate::resp) fn new(guard: &RequestGuard, is_certified: bool) -> Self {
        let accounts = &guard.accounts;
        let access = accounts.without_token(is_certified);
        guard.note_tolerated(is_certified, &access);
        Self {
            accounts_changes: accounts.changes(),
            access,
            is_certified,
            credentials: None,
        }
    }

    pub(in crate::resp) const fn access(&self) -> &Access {
        &self.access
    }

    pub(in crate::resp) const fn is_certified(&self) -> bool {
        self.is_certified
    }

    /// Returns an error if the client must authenticate first. If the security settings were reloaded since the last
    /// check, first checks the client's credentials again.
    pub(in crate::resp) fn unauthenticated(&mut self, accounts: &Accounts) -> Option<Denied> {
        let changes = accounts.changes();
        if changes != self.accounts_changes {
            self.accounts_changes = changes;
            self.access = match &self.credentials {
                None => accounts.without_token(self.is_certified),
                Some(credentials) => accounts
                    .by_token(self.is_certified, user_of(credentials), &credentials.token)
                    .unwrap_or_else(|_| accounts.without_token(self.is_certified)),
            };
        }
        match self.access {
            Access::Unauthenticated(denied) => Some(denied),
            Access::Open | Access::User(_) => None,
        }
    }

    /// Executes AUTH. If it fails, the identity does not change.
    pub(in crate::resp) fn authenticate(
        &mut self,
        guard: &RequestGuard,
        credentials: Credentials,
    ) -> Result<(), Fault> {
        let accounts = &guard.accounts;
        if !accounts.has_users() {
            return match &credentials.name {
                None => Err(Fault::NoPassword),
                Some(name) if name == DEFAULT_USER => Ok(()),
                Some(_) => Err(Fault::WrongPassword),
            };
        }
        let access =
            accounts.by_token(self.is_certified, user_of(&credentials), &credentials.token);
        access
            .iter()
            .for_each(|access| guard.note_tolerated(self.is_certified, access));
        self.access = access.map_err(|denied| {
            // Counts and logs the rejection.
            drop(guard.refused(denied));
            Fault::from(denied)
        })?;
        self.accounts_changes = accounts.changes();
        self.credentials = Some(credentials);
        Ok(())
    }

    /// Checks the permissions that a command needs. The keys of [`ParsedCommand::Plain`] and
    /// [`ParsedCommand::Block`] are checked separately.
    pub(in crate::resp) fn authorize(
        &self,
        database: Database,
        parsed: &ParsedCommand,
    ) -> Result<(), Denied> {
        if let Access::Open = self.access {
            return Ok(());
        }
        let of_key = |is_change, name: &bytes::Bytes| {
            let stored = database.stored(name.clone());
            self.access.key(is_change, &stored)
        };
        match parsed {
            ParsedCommand::Each(Keys::Get(names) | Keys::Exist(names)) => {
                names.iter().try_for_each(|name| of_key(false, name))
            }
            ParsedCommand::Each(Keys::Delete(names)) => {
                names.iter().try_for_each(|name| of_key(true, name))
            }
            ParsedCommand::Each(Keys::Set(pairs)) => {
                pairs.iter().try_for_each(|(name, _)| of_key(true, name))
            }
            ParsedCommand::Cluster(question) => authorize_question(&self.access, question),
            ParsedCommand::Call(call) => {
                let mut names = call.keys().iter();
                names.try_for_each(|name| of_key(call.is_write, name))
            }
            ParsedCommand::Session(SessionCommand::Subscribe(topics)) => topics
                .iter()
                .try_for_each(|it| authorize_topic(&self.access, it)),
            ParsedCommand::Session(SessionCommand::Unblock(..)) => self.access.all_keys(),
            ParsedCommand::Session(SessionCommand::Monitoring(it)) if it.needs_admin() => {
                self.access.all_keys()
            }
            ParsedCommand::Plain(..)
            | ParsedCommand::Block(_)
            | ParsedCommand::Node(_)
            | ParsedCommand::Discovery(_)
            | ParsedCommand::Session(_)
            | ParsedCommand::Script(_)
            | ParsedCommand::Fault(_) => Ok(()),
        }
    }
}

/// The user to which the token must belong. `None` if the token alone identifies the user.
fn user_of(credentials: &Credentials) -> Option<&[u8]> {
    credentials
        .name
        .as_deref()
        .filter(|name| *name != DEFAULT_USER)
}
