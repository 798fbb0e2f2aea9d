//! Client-side caching. A client with CLIENT TRACKING on gets an *invalidation* when a key changes that it has read, or
//! that begins with one of its prefixes. `tracker` sends the invalidations.

mod tracker;

use std::sync::Arc;

use bytes::Bytes;

use self::tracker::Tracker;
pub(in crate::resp) use self::tracker::{Tracked, TrackedRequest};
use crate::{
    clock::BoxFuture,
    notifications::Listener,
    resp::{
        Port,
        clients::Client,
        commands::tracking::TrackingOptions,
        wire::{fault::Fault, reply::Reply},
    },
};

/// The tracking of one connection. It ends when this value is dropped.
pub(in crate::resp) struct Tracking {
    /// `prefixes` has all prefixes of the connection.
    options: TrackingOptions,
    /// Whether CLIENT CACHING has made an exception for the next command.
    has_exception: bool,
    tracker: Arc<Tracker>,
}

impl Tracking {
    /// Executes CLIENT TRACKING ON. `tracking` is the present state of the connection. If the client tracks prefixes,
    /// the reply must wait for the returned future.
    pub(in crate::resp) fn begin(
        tracking: &mut Option<Self>,
        mut options: TrackingOptions,
        port: &Port,
        client: &Arc<Client>,
    ) -> Result<Option<BoxFuture<()>>, Fault> {
        if options
            .redirect
            .is_some_and(|id| port.clients.find(id).is_none())
        {
            return Err(Fault::Other(
                "ERR The client ID you want redirect to does not exist",
            ));
        }
        options.check(tracking.as_ref().map(|it| &it.options))?;
        let tracker = tracking.as_ref().map(|it| Arc::clone(&it.tracker));
        let tracker = tracker.unwrap_or_else(|| Tracker::new(port, client));
        options.prefixes = options.watched_prefixes();
        let confirmed = options.is_broadcast.then(|| {
            let listener = Arc::clone(&tracker) as Arc<dyn Listener>;
            let coordinator = Arc::clone(&port.guard.coordinator);
            let reset_readers = async move { coordinator.permits.reset_readers().await };
            port.guard.notifications.watch_prefixes(
                &options.prefixes,
                client.id,
                &listener,
                reset_readers,
            )
        });
        let confirmed = confirmed.transpose()?;
        tracker.start(options.redirect, options.skips_own_writes);
        let tracking = tracking.get_or_insert_with(|| Self {
            options: TrackingOptions::default(),
            has_exception: false,
            tracker,
        });
        options.prefixes.append(&mut tracking.options.prefixes);
        options.prefixes.sort_unstable();
        options.prefixes.dedup();
        tracking.options = options;
        Ok(confirmed)
    }

    pub(in crate::resp) fn prefixes(&self) -> &[Bytes] {
        &self.options.prefixes
    }

    /// The tracking of the next command. `is_cacheable` is whether the client may keep a copy of its reply.
    pub(in crate::resp) fn tracked(&self, is_cacheable: bool) -> Tracked {
        let is_chosen = match &self.options {
            options if options.is_opt_in => self.has_exception,
            options if options.is_opt_out => !self.has_exception,
            options => !options.is_broadcast,
        };
        Tracked::new(&self.tracker, is_cacheable && is_chosen)
    }

    /// Executes CLIENT CACHING.
    pub(in crate::resp) fn set_caching(
        tracking: Option<&mut Self>,
        choice: Option<bool>,
    ) -> Result<(), Fault> {
        let tracking = tracking.ok_or(Fault::Other(
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",
        ))?;
        match choice.ok_or(Fault::Syntax)? {
            true if !tracking.options.is_opt_in => Err(Fault::Other(
                "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.",
            )),
            false if !tracking.options.is_opt_out => Err(Fault::Other(
                "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.",
            )),
            true | false => {
                tracking.has_exception = true;
                Ok(())
            }
        }
    }

    pub(in crate::resp) const fn end_caching(&mut self) {
        self.has_exception = false;
    }

    /// The reply to CLIENT GETREDIR.
    pub(in crate::resp) fn redirection(tracking: Option<&Self>) -> Reply {
        Reply::Integer(tracking.map_or(-1, |it| it.options.redirect.unwrap_or(0)))
    }

    /// The reply to CLIENT TRACKINGINFO.
    pub(in crate::resp) fn info(tracking: Option<&Self>) -> Reply {
        let flags = tracking.map_or(vec![("off", true)], |it| {
            let options = &it.options;
            vec![
                ("on", true),
                ("bcast", options.is_broadcast),
                ("optin", options.is_opt_in),
                ("caching-yes", options.is_opt_in && it.has_exception),
                ("optout", options.is_opt_out),
                ("caching-no", options.is_opt_out && it.has_exception),
                ("noloop", options.skips_own_writes),
                ("broken_redirect", it.tracker.is_broken()),
            ]
        });
        let flags = flags.into_iter().filter(|(_, is_set)| *is_set);
        let prefixes = tracking.into_iter().flat_map(Self::prefixes).cloned();
        Reply::Map(vec![
            (
                Reply::text("flags"),
                Reply::Set(flags.map(|(name, _)| Reply::text(name)).collect()),
            ),
            (Reply::text("redirect"), Self::redirection(tracking)),
            (Reply::text("prefixes"), Reply::list(prefixes)),
        ])
    }
}

impl Drop for Tracking {
    fn drop(&mut self) {
        self.tracker.stop();
    }
}
