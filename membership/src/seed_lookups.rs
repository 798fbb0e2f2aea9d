//! Looks up the names of seeds repeatedly, one lookup of each name at a time.
//!
//! A lookup in progress is never cancelled. If lookups were cancelled and restarted at each interval, the answers of a
//! slow name server would always come too late.

use std::{
    future::poll_fn,
    io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use tokio::sync::watch;

use crate::{counters::Counters, resolver::Resolver, seeds::SEEDS_MAX};

/// A configured seed, with the result of the last lookup of its name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SeedLookup {
    /// `host:port`, as configured.
    pub seed: Arc<str>,
    /// The addresses that this node contacts. After a failed lookup, those of the last successful one.
    pub addresses: Vec<SocketAddr>,
    /// Why the last lookup failed. `None` after a successful lookup, and before the end of the first one.
    pub error: Option<String>,
}

/// The results of the last lookups, and the lookups in progress.
pub(crate) struct SeedLookups {
    lookups: watch::Sender<Vec<SeedLookup>>,
    names: Vec<Name>,
    resolver: Arc<dyn Resolver>,
    interval: Duration,
}

/// A seed that is a name, not an IP address.
struct Name {
    /// Index into the lookups.
    at: usize,
    next_lookup: Duration,
    in_flight: Option<InFlight>,
}

type InFlight = Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>> + Send>>;

/// The index of a seed, and the answer for its name.
pub(crate) type LookupResult = (usize, io::Result<Vec<SocketAddr>>);

impl SeedLookups {
    /// `interval` is the shortest time from the start of a lookup to the next one of the same name.
    pub(crate) fn new(seeds: Vec<String>, resolver: Arc<dyn Resolver>, interval: Duration) -> Self {
        let mut lookups: Vec<SeedLookup> = Vec::new();
        let mut names = Vec::new();
        for seed in seeds {
            if lookups.len() == SEEDS_MAX || lookups.iter().any(|known| *known.seed == *seed) {
                continue;
            }
            let literal = seed.parse().ok();
            if literal.is_none() {
                names.push(Name {
                    at: lookups.len(),
                    next_lookup: Duration::ZERO,
                    in_flight: None,
                });
            }
            lookups.push(SeedLookup {
                seed: seed.into(),
                addresses: literal.into_iter().collect(),
                error: None,
            });
        }
        Self {
            lookups: watch::Sender::new(lookups),
            names,
            resolver,
            interval,
        }
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Vec<SeedLookup>> {
        self.lookups.subscribe()
    }

    /// The addresses of all seeds.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        let lookups = self.lookups.borrow();
        let addresses = lookups.iter().flat_map(|lookup| &lookup.addresses);
        addresses.copied().collect()
    }

    /// When the next lookup is due. `None` while all names are being looked up, or if all seeds are IP addresses.
    pub(crate) fn due(&self) -> Option<Duration> {
        let idle = self.names.iter().filter(|name| name.in_flight.is_none());
        idle.map(|name| name.next_lookup).min()
    }

    /// Starts the lookups that are due.
    pub(crate) fn start(&mut self, now: Duration) {
        let lookups = self.lookups.borrow();
        for name in &mut self.names {
            if name.in_flight.is_some() || name.next_lookup > now {
                continue;
            }
            let seed = Arc::clone(&lookups[name.at].seed);
            let resolver = Arc::clone(&self.resolver);
            name.in_flight = Some(Box::pin(async move { resolver.resolve(&seed).await }));
            name.next_lookup = now + self.interval;
        }
    }

    /// Waits for the next answer. Pending while no lookup is in progress. Cancel-safe.
    pub(crate) async fn result(&mut self) -> LookupResult {
        poll_fn(|context| self.poll_result(context)).await
    }

    fn poll_result(&mut self, context: &mut Context<'_>) -> Poll<LookupResult> {
        for name in &mut self.names {
            let Some(lookup) = &mut name.in_flight else {
                continue;
            };
            if let Poll::Ready(result) = lookup.as_mut().poll(context) {
                name.in_flight = None;
                return Poll::Ready((name.at, result));
            }
        }
        Poll::Pending
    }

    /// Stores an answer. Returns whether the addresses have changed.
    pub(crate) fn take(&mut self, (at, result): LookupResult, counters: &Counters) -> bool {
        let result = result.and_then(|mut addresses| {
            addresses.sort_unstable();
            addresses.dedup();
            let none = || io::Error::new(io::ErrorKind::NotFound, "the name has no address");
            (!addresses.is_empty())
                .then_some(addresses)
                .ok_or_else(none)
        });
        if result.is_err() {
            counters.resolve_errors.add(1);
        }
        let mut is_moved = false;
        self.lookups.send_if_modified(|lookups| {
            let lookup = &mut lookups[at];
            let (addresses, error) = match result {
                Ok(addresses) => (addresses, None),
                Err(error) => (lookup.addresses.clone(), Some(error.to_string())),
            };
            is_moved = addresses != lookup.addresses;
            let is_new = is_moved || error != lookup.error;
            (lookup.addresses, lookup.error) = (addresses, error);
            is_new
        });
        is_moved
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::VecDeque, sync::Mutex};

    use tokio::sync::oneshot;

    use super::*;
    use crate::resolver::Resolution;

    type Pending = (String, oneshot::Sender<io::Result<Vec<SocketAddr>>>);

    /// A resolver that waits for the test to answer.
    #[derive(Default)]
    struct Slow(Mutex<VecDeque<Pending>>);

    impl Resolver for Slow {
        fn resolve<'a>(&'a self, name: &'a str) -> Resolution<'a> {
            let (sender, result) = oneshot::channel();
            let question = (name.to_owned(), sender);
            self.0.lock().unwrap().push_back(question);
            Box::pin(async move { result.await.unwrap() })
        }
    }

    impl Slow {
        fn result(&self, name: &str, result: io::Result<Vec<SocketAddr>>) {
            let mut asked = self.0.lock().unwrap();
            let at = asked.iter().position(|(asked, _)| asked == name).unwrap();
            asked.remove(at).unwrap().1.send(result).unwrap();
        }

        fn open(&self) -> usize {
            self.0.lock().unwrap().len()
        }
    }

    const SECOND: Duration = Duration::from_secs(1);

    fn at(host: u8) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, host], 7946))
    }

    fn poll(lookups: &mut SeedLookups) -> Poll<LookupResult> {
        lookups.poll_result(&mut Context::from_waker(std::task::Waker::noop()))
    }

    #[test]
    fn late_answers_count_and_each_name_has_one_lookup_at_a_time() {
        let resolver = Arc::new(Slow::default());
        let seeds = ["late:7946", "10.0.0.9:7946", "late:7946", "other:7946"];
        let seeds = seeds.map(str::to_owned).to_vec();
        let asked = Arc::clone(&resolver) as Arc<dyn Resolver>;
        let mut lookups = SeedLookups::new(seeds, asked, SECOND);
        let (counters, mut seen) = (Counters::default(), lookups.subscribe());
        assert_eq!(lookups.addresses(), [at(9)]);

        lookups.start(Duration::ZERO);
        assert!(poll(&mut lookups).is_pending());
        assert_eq!(resolver.open(), 2);
        resolver.result("other:7946", Ok(vec![at(2), at(1), at(2)]));
        let Poll::Ready(result) = poll(&mut lookups) else {
            panic!("the answer for the other name waits for the late one");
        };
        assert!(lookups.take(result, &counters));
        assert_eq!(lookups.due(), Some(SECOND), "the other name is due");

        // Even after an hour, only answered lookups are repeated.
        lookups.start(3600 * SECOND);
        assert!(poll(&mut lookups).is_pending());
        assert_eq!((resolver.open(), lookups.due()), (2, None));
        resolver.result("late:7946", Ok(vec![at(3)]));
        let Poll::Ready(result) = poll(&mut lookups) else {
            panic!("the late answer counts");
        };
        assert!(lookups.take(result, &counters));
        assert_eq!(lookups.addresses(), [at(3), at(9), at(1), at(2)]);
        assert_eq!(seen.borrow_and_update().len(), 3);
    }

    #[test]
    fn a_failed_lookup_keeps_the_addresses_and_reports_the_error() {
        let seeds = vec!["name:7946".to_owned()];
        let mut lookups = SeedLookups::new(seeds, Arc::new(Slow::default()), SECOND);
        let (counters, mut seen) = (Counters::default(), lookups.subscribe());
        let failed = || Err(io::Error::other("no such name"));
        assert!(!lookups.take((0, failed()), &counters));
        assert!(seen.has_changed().unwrap());
        assert_eq!(
            seen.borrow_and_update()[0].error.as_deref(),
            Some("no such name")
        );
        assert!(!lookups.take((0, failed()), &counters));
        assert!(
            !seen.has_changed().unwrap(),
            "the same error is not reported again"
        );

        assert!(lookups.take((0, Ok(vec![at(1)])), &counters));
        assert_eq!(seen.borrow_and_update()[0].error, None);
        assert!(!lookups.take((0, Ok(Vec::new())), &counters));
        let last = seen.borrow_and_update()[0].clone();
        assert_eq!(last.addresses, [at(1)]);
        assert!(last.error.is_some());
        assert_eq!(counters.snapshot().resolve_errors, 3);
    }
}
