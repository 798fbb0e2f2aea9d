//! `grpc.health.v1`: whether clients should use the services of this port.
//!
//! The cache service has the status `SERVING` while the node is ready for requests. All other services have it while
//! the port is open. `Watch` reports an unknown service as `SERVICE_UNKNOWN` and keeps the stream open, because clients
//! disable health checks after an error.

use std::{sync::Arc, time::Duration};

use futures_core::Stream;
use futures_util::stream;
use shard_cache_proto::cache::cache_service_server::SERVICE_NAME;
use tokio::sync::watch;
use tonic::Status;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use crate::clock::Clock;

pub(super) use tonic_health::pb::health_check_response::ServingStatus;

/// Time between checks of the node's readiness.
const REFRESH_INTERVAL: Duration = Duration::from_millis(200);

/// Readiness of the node, with a channel that reports changes.
#[derive(Clone)]
pub struct Readiness {
    is_ready: Arc<dyn Fn() -> bool + Send + Sync>,
    published: watch::Sender<bool>,
}

impl Readiness {
    /// `is_ready` is called at every check.
    pub(super) fn new(is_ready: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self {
            is_ready: Arc::new(is_ready),
            published: watch::Sender::new(false),
        }
    }

    /// Checks the readiness, and notifies watchers if it has changed.
    fn refresh(&self) -> bool {
        let now = (self.is_ready)();
        self.published
            .send_if_modified(|published| std::mem::replace(published, now) != now);
        now
    }

    /// Checks the readiness periodically while the node is not ready or a client watches it. Runs until the task is
    /// cancelled.
    pub async fn follow(self, clock: Arc<dyn Clock>) {
        loop {
            // A check can visit all slots.
            if self.published.receiver_count() > 0 || !*self.published.borrow() {
                self.refresh();
            }
            clock.tick(REFRESH_INTERVAL).await;
        }
    }
}

#[derive(Clone)]
pub(super) struct Health {
    pub(super) readiness: Readiness,
    /// Names of the services other than the cache.
    pub(super) other_services: &'static [&'static str],
}

impl Health {
    pub(super) fn check(
        &self,
        HealthCheckRequest { service }: &HealthCheckRequest,
    ) -> Result<HealthCheckResponse, Status> {
        match self.status(service) {
            ServingStatus::ServiceUnknown => {
                Err(Status::not_found(format!("unknown service `{service}`")))
            }
            status => Ok(response(status)),
        }
    }

    /// The current status, and then every change.
    pub(super) fn watch(
        self,
        HealthCheckRequest { service }: HealthCheckRequest,
    ) -> impl Stream<Item = Result<HealthCheckResponse, Status>> {
        let changes = self.readiness.published.subscribe();
        stream::unfold((self, changes, None), move |(health, mut changes, last)| {
            let service = service.clone();
            async move {
                loop {
                    // Marks the current value as seen before the status is read, so that no change is missed.
                    changes.borrow_and_update();
                    let status = health.status(&service);
                    if last != Some(status) {
                        return Some((Ok(response(status)), (health, changes, Some(status))));
                    }
                    changes.changed().await.ok()?;
                }
            }
        })
    }

    fn status(&self, service: &str) -> ServingStatus {
        match service {
            "" | SERVICE_NAME if self.readiness.refresh() => ServingStatus::Serving,
            "" | SERVICE_NAME => ServingStatus::NotServing,
            other if self.other_services.contains(&other) => ServingStatus::Serving,
            _ => ServingStatus::ServiceUnknown,
        }
    }
}

/// Whether a method belongs to the health service, which needs no credentials.
pub(super) fn is_probe(path: &str) -> bool {
    path.starts_with("/grpc.health.v1.")
}

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse {
        status: status.into(),
    }
}

#[cfg(test)]
mod tests {
    use std::{
        pin::pin,
        sync::atomic::{AtomicBool, Ordering},
        task::{Context, Poll, Waker},
    };

    use tonic::Code;

    use super::*;

    /// Returns the service, and a flag that sets its readiness.
    fn health(other_services: &'static [&'static str]) -> (Health, Arc<AtomicBool>) {
        let switch = Arc::new(AtomicBool::new(false));
        let is_on = Arc::clone(&switch);
        let readiness = Readiness::new(move || is_on.load(Ordering::Relaxed));
        let health = Health {
            readiness,
            other_services,
        };
        (health, switch)
    }

    fn of(service: &str) -> HealthCheckRequest {
        HealthCheckRequest {
            service: service.to_owned(),
        }
    }

    #[test]
    fn only_known_services_have_a_status() {
        let (health, switch) = health(&["other"]);
        let check = |service| health.check(&of(service)).map(|answer| answer.status());
        for service in ["", SERVICE_NAME] {
            switch.store(false, Ordering::Relaxed);
            assert_eq!(check(service).unwrap(), ServingStatus::NotServing);
            switch.store(true, Ordering::Relaxed);
            assert_eq!(check(service).unwrap(), ServingStatus::Serving);
        }
        assert_eq!(check("other").unwrap(), ServingStatus::Serving);
        assert_eq!(check("unknown").unwrap_err().code(), Code::NotFound);
    }

    #[test]
    fn watchers_receive_changes_and_an_unknown_service_keeps_them_waiting() {
        let (health, switch) = health(&[]);
        let readiness = health.readiness.clone();
        let mut known = pin!(health.clone().watch(of("")));
        let mut unknown = pin!(health.watch(of("unknown")));
        let mut context = Context::from_waker(Waker::noop());
        let mut next = |switched: Option<bool>| {
            if let Some(serving) = switched {
                switch.store(serving, Ordering::Relaxed);
                readiness.refresh();
            }
            [
                known.as_mut().poll_next(&mut context),
                unknown.as_mut().poll_next(&mut context),
            ]
            .map(|update| match update {
                Poll::Ready(Some(Ok(answer))) => Some(answer.status()),
                Poll::Ready(_) => unreachable!("it goes on"),
                Poll::Pending => None,
            })
        };
        use ServingStatus::{NotServing, ServiceUnknown, Serving};
        assert_eq!(next(None), [Some(NotServing), Some(ServiceUnknown)]);
        assert_eq!(next(Some(true)), [Some(Serving), None]);
        assert_eq!(next(Some(true)), [None, None]);
        assert_eq!(next(Some(false)), [Some(NotServing), None]);
    }
}
