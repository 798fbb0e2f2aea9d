//! Sends clients of the cluster port to another node with MOVED.

use super::Session;
use crate::{
    key::hash_slot,
    resp::{
        commands::{command::ParsedCommand, command_info},
        discovery::Routes,
        wire::{parser::Arguments, reply::Reply},
    },
};

/// go-redis asks for the slots after MOVED, but not after a failed connection. It would use a lost primary for up to a minute.
const NEEDS_MOVED_AFTER_LOSS: &str = "go-redis";

impl Session {
    /// Call this before each batch of a client of the cluster port.
    pub(super) fn follow_routes(&mut self) {
        let (discovery, is_stopping) = (&self.port.discovery, self.port.discovery.is_stopping());
        // A stopping node must redirect each command from the moment at which it rejects requests.
        self.routes = if is_stopping {
            discovery.refresh_routes()
        } else {
            discovery.routes()
        };
        let Some(losses) = self.routes.as_ref().map(|it| it.losses) else {
            self.is_redirecting = is_stopping;
            return;
        };
        if self
            .known_losses
            .replace(losses)
            .is_some_and(|known| known != losses)
        {
            let library = &self.client.profile.labels().library_name;
            self.has_unreported_loss = library.starts_with(NEEDS_MOVED_AFTER_LOSS);
        }
    }

    /// A quick check. If it returns `false`, [`Self::redirection`] has no reply.
    #[inline]
    pub(super) fn may_redirect(&self, parsed: &ParsedCommand, command: &Arguments) -> bool {
        match (&self.routes, parsed) {
            (None, _) => self.is_redirecting,
            _ if self.may_report_loss => true,
            (Some(routes), ParsedCommand::Plain(..)) => !routes.serves(hash_slot(command.get(1))),
            (Some(routes), ParsedCommand::Call(call)) => call
                .keys()
                .first()
                .is_some_and(|it| !routes.serves(hash_slot(it))),
            (Some(_), _) => true,
        }
    }

    /// The reply MOVED, if the command has a key and the client should use another node.
    pub(super) fn redirection(&mut self, command: &Arguments) -> Option<Reply> {
        let may_redirect = self.is_redirecting || self.routes.is_some();
        if !may_redirect
            || self
                .identity
                .unauthenticated(&self.port.guard.accounts)
                .is_some()
        {
            return None;
        }
        let keys = command_info::keys(command).ok()?;
        let (discovery, slot) = (&self.port.discovery, hash_slot(keys.first()?));
        let is_primary_unknown = |routes: &Routes| {
            let now = self.port.guard.clock.monotonic();
            !discovery.is_stopping()
                && discovery.is_primary_unknown(routes, slot, &self.client, now)
        };
        let moved = match &self.routes {
            None => discovery.moved_to_other_primary(&self.client, slot)?,
            // No primary has all keys. This node serves the command as long as it can.
            Some(_) if keys.iter().any(|it| hash_slot(it) != slot) && !discovery.is_stopping() => {
                return None;
            }
            // A command of a pipeline would be repeated after later ones.
            Some(routes) if routes.serves(slot) && self.may_report_loss && self.queue.is_none() => {
                self.has_unreported_loss = false;
                routes.moved(slot, &self.client)?
            }
            Some(routes) if routes.serves(slot) || is_primary_unknown(routes) => return None,
            Some(_) => {
                // The primary may have failed just now.
                self.routes = discovery.refresh_routes();
                self.routes
                    .as_ref()
                    .filter(|it| !it.serves(slot) && !is_primary_unknown(it))?
                    .moved(slot, &self.client)?
            }
        };
        self.queue
            .iter_mut()
            .for_each(|queue| queue.is_aborted = true);
        Some(moved)
    }
}
