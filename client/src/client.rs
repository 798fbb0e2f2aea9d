//! The client and its calls on keys.

use std::{sync::Arc, time::Duration};

use shard_cache_proto::{
    cache::{
        DeleteManyRequest, DeleteRequest, ExistsManyRequest, ExistsRequest, Explain, Failure,
        GetManyRequest, GetRequest, HealthRequest, HealthResponse, SetItem, SetManyRequest,
        SetRequest, delete_request, delete_result, exists_result, get_result, set_item,
        set_request, set_result,
    },
    cluster::{
        HistoryRequest, HistoryResponse, MembersRequest, MembersResponse, OwnersRequest,
        OwnersResponse, StatusRequest, StatusResponse, UsageRequest, UsageResponse,
        admin_client::AdminClient,
    },
};
use tonic::{Code, Request, Response, Status};

use crate::{
    authorized::{Authorized, Credentials},
    deadline::{Budget, SendTracker, bounded, bounded_explained, pause, request},
    error::ClientError,
    node::{Cache, Node},
    options::{ClientOptions, REPORT_BYTES_MAX, Routing, TlsOptions},
    owners::Owners,
    request::{CallOptions, Deleted, Read, Ttl, Value, Written},
    spans::CallSpan,
    tls::Tls,
};

/// The pauses before the repetitions of a call that a closing connection has not processed. The first repetition can still get the
/// same connection.
const REPEAT_PAUSES: [Duration; 3] = [
    Duration::ZERO,
    Duration::from_millis(2),
    Duration::from_millis(20),
];

/// The result of a call, and how the node executed it.
#[derive(Debug)]
pub struct Explained<T> {
    /// The result of the call.
    pub outcome: Result<T, ClientError>,
    /// The owners that took part, and the duration of each stage. `None` if the node did not respond, or rejected the
    /// request before it selected owners.
    pub explain: Option<Explain>,
}

/// A connection to a cluster.
///
/// The client is connected to one node, or to all nodes with [`Routing::Owners`], and reconnects automatically. Clones
/// are cheap and share the connections.
///
/// To cancel a call, drop its future. A cancelled write may still take effect.
#[derive(Clone, Debug)]
pub struct Client {
    node: Arc<Node>,
    owners: Option<Arc<Owners>>,
    pub(crate) timeout: Duration,
    spans: bool,
    pub(crate) admin: AdminClient<Authorized>,
}

impl Client {
    /// Connects to the node at `endpoint`: `host`, `host:port` or `http://host:port`. The default port is 8080.
    ///
    /// If the host name has several addresses, the client tries all of them. Call this within a tokio runtime.
    ///
    /// # Errors
    /// [`ClientError::InvalidEndpoint`] or [`ClientError::Unreachable`].
    pub async fn connect(endpoint: &str, options: ClientOptions) -> Result<Self, ClientError> {
        Self::connect_by(endpoint, options, Credentials::default()).await
    }

    /// Connects to a node over TLS.
    ///
    /// `authorities` contains the certificates of the CAs that issue the nodes' certificates, in PEM format. A node's
    /// certificate must be valid for the host name or IP address in `endpoint`. If the cluster requires client
    /// certificates, use [`Self::connect_secured`].
    ///
    /// The client uses the default `CryptoProvider` of rustls, if your application has installed one. Otherwise it uses
    /// the provider of the feature `tls-ring` or `tls-aws-lc`. Without any provider, the call fails with
    /// [`ClientError::InvalidEndpoint`].
    ///
    /// # Errors
    /// [`ClientError::InvalidEndpoint`] or [`ClientError::Unreachable`].
    pub async fn connect_tls(
        endpoint: &str,
        options: ClientOptions,
        authorities: &[u8],
    ) -> Result<Self, ClientError> {
        Self::connect_any_tls(&[endpoint.to_owned()], options, authorities).await
    }

    async fn connect_by(
        endpoint: &str,
        options: ClientOptions,
        credentials: Credentials,
    ) -> Result<Self, ClientError> {
        let node = Arc::new(Node::connect(endpoint, options, credentials).await?);
        let owners = match options.routing {
            Routing::Connected => None,
            Routing::Owners => Some(Arc::new(Owners::follow(Arc::clone(&node), options))),
        };
        Ok(Self {
            owners,
            timeout: options.timeout,
            spans: options.spans,
            admin: AdminClient::new(node.channel.clone()),
            node,
        })
    }

    /// Tries the endpoints in order, and connects to the first node that is reachable.
    ///
    /// # Errors
    /// [`ClientError::InvalidEndpoint`] as soon as an endpoint is invalid. [`ClientError::Unreachable`] if no node is
    /// reachable.
    pub async fn connect_any(
        endpoints: &[String],
        options: ClientOptions,
    ) -> Result<Self, ClientError> {
        Self::first_of(endpoints, options, Credentials::default()).await
    }

    /// Same as [`Self::connect_any`], but over TLS. See [`Self::connect_tls`] for `authorities`.
    ///
    /// # Errors
    /// As [`Self::connect_any`].
    pub async fn connect_any_tls(
        endpoints: &[String],
        options: ClientOptions,
        authorities: &[u8],
    ) -> Result<Self, ClientError> {
        let tls = TlsOptions {
            authorities: authorities.to_vec(),
            ..TlsOptions::default()
        };
        Self::connect_secured(endpoints, options, &tls).await
    }

    /// Same as [`Self::connect_any`], but over TLS, and optionally with a client certificate.
    ///
    /// # Errors
    /// As [`Self::connect_any`].
    pub async fn connect_secured(
        endpoints: &[String],
        options: ClientOptions,
        tls: &TlsOptions,
    ) -> Result<Self, ClientError> {
        let tls = Tls::new(tls).map_err(|message| ClientError::InvalidEndpoint {
            endpoint: endpoints.join(", "),
            message,
        })?;
        let credentials = Credentials {
            tls: Some(tls),
            ..Credentials::default()
        };
        Self::first_of(endpoints, options, credentials).await
    }

    async fn first_of(
        endpoints: &[String],
        options: ClientOptions,
        credentials: Credentials,
    ) -> Result<Self, ClientError> {
        let mut causes = Vec::with_capacity(endpoints.len());
        for endpoint in endpoints {
            match Self::connect_by(endpoint, options, credentials.clone()).await {
                Err(ClientError::Unreachable { message, .. }) => causes.push(message),
                result => return result,
            }
        }
        causes.dedup();
        let message = if causes.is_empty() {
            "no endpoint given".to_owned()
        } else {
            causes.join("; ")
        };
        Err(ClientError::Unreachable {
            endpoint: endpoints.join(", "),
            message,
        })
    }

    /// Sets the token of a user. This client and its clones send it with every further request. Replaces any token that
    /// was set earlier.
    ///
    /// # Errors
    /// [`ClientError::Rejected`] if `token` contains characters that cannot be sent in a header. This method does not
    /// check whether the token is valid. Nodes check that with each request.
    pub fn authorize(&self, token: &str) -> Result<(), ClientError> {
        self.node.channel.token.set(token)
    }

    /// The endpoint of the node that this client is connected to, as it was given.
    #[must_use]
    pub fn endpoint(&self) -> &str {
        &self.node.endpoint
    }

    /// Reads a key. If it has no value, [`Read::hit`] is `None`.
    ///
    /// # Errors
    /// See [`ClientError`]. Reads can always be retried.
    pub async fn get(&self, key: &str, options: &CallOptions) -> Result<Read, ClientError> {
        self.get_one(key, options, false).await.outcome
    }

    /// Same as [`Self::get`], but also returns how the node executed the request.
    pub async fn get_explained(&self, key: &str, options: &CallOptions) -> Explained<Read> {
        self.get_one(key, options, true).await
    }

    async fn get_one(&self, key: &str, options: &CallOptions, explain: bool) -> Explained<Read> {
        let message = GetRequest {
            key: key.to_owned(),
            consistency: options.consistency.to_wire(),
            degrade: options.degrade,
            explain,
            fill: None,
        };
        let send = async |mut cache: Cache, request| cache.get(request).await;
        let answer = self.call(CallTarget::one("GET", key), message, options, send);
        explained(answer.await, |answer| answer.explain.take())
    }

    /// Stores a value. If the key already has a value, replaces both that value and its time to live.
    ///
    /// # Errors
    /// See [`ClientError`]. [`ClientError::outcome`] tells whether the value may have been stored.
    pub async fn set(
        &self,
        key: &str,
        value: Value,
        ttl: Ttl,
        options: &CallOptions,
    ) -> Result<Written, ClientError> {
        self.set_one(key, value, ttl, options, false).await.outcome
    }

    /// Same as [`Self::set`], but also returns how the node executed the request.
    pub async fn set_explained(
        &self,
        key: &str,
        value: Value,
        ttl: Ttl,
        options: &CallOptions,
    ) -> Explained<Written> {
        self.set_one(key, value, ttl, options, true).await
    }

    async fn set_one(
        &self,
        key: &str,
        value: Value,
        ttl: Ttl,
        options: &CallOptions,
        explain: bool,
    ) -> Explained<Written> {
        let message = SetRequest {
            key: key.to_owned(),
            data: Some(value.into_wire()),
            ttl: ttl.to_wire(),
            consistency: options.consistency.to_wire(),
            degrade: options.degrade,
            explain,
            ..SetRequest::default()
        };
        let send = async |mut cache: Cache, request| cache.set(request).await;
        let answer = self.call(CallTarget::one("SET", key), message, options, send);
        explained(answer.await, |answer| answer.explain.take())
    }

    /// Deletes a key. Succeeds even if the key has no value: see [`Deleted::found`].
    ///
    /// # Errors
    /// See [`ClientError`]. [`ClientError::outcome`] tells whether the key may have been deleted.
    pub async fn delete(&self, key: &str, options: &CallOptions) -> Result<Deleted, ClientError> {
        self.delete_one(key, None, options, false).await.outcome
    }

    /// Same as [`Self::delete`], but also returns how the node executed the request.
    pub async fn delete_explained(&self, key: &str, options: &CallOptions) -> Explained<Deleted> {
        self.delete_one(key, None, options, true).await
    }

    pub(crate) async fn delete_one(
        &self,
        key: &str,
        mode: Option<delete_request::Mode>,
        options: &CallOptions,
        explain: bool,
    ) -> Explained<Deleted> {
        let message = DeleteRequest {
            key: key.to_owned(),
            consistency: options.consistency.to_wire(),
            degrade: options.degrade,
            explain,
            mode,
        };
        let send = async |mut cache: Cache, request| cache.delete(request).await;
        let answer = self.call(CallTarget::one("DELETE", key), message, options, send);
        explained(answer.await, |answer| answer.explain.take())
    }

    /// Returns whether a key has a value, without transferring the value.
    ///
    /// # Errors
    /// See [`ClientError`]. Reads can always be retried.
    pub async fn exists(&self, key: &str, options: &CallOptions) -> Result<bool, ClientError> {
        let message = ExistsRequest {
            key: key.to_owned(),
            consistency: options.consistency.to_wire(),
            degrade: options.degrade,
            explain: false,
        };
        let send = async |mut cache: Cache, request| cache.exists(request).await;
        let subject = CallTarget::one("EXISTS", key);
        let answer = self.call(subject, message, options, send);
        Ok(answer.await.map_err(|(error, _)| error)?.found())
    }

    /// Same as [`Self::exists`] for many keys in one call. Returns a result for each key, in the order of `keys`.
    ///
    /// # Errors
    /// If the call as a whole has failed; see [`ClientError`]. Reads can always be retried.
    pub async fn exists_many(
        &self,
        keys: &[&str],
        options: &CallOptions,
    ) -> Result<Vec<Result<bool, ClientError>>, ClientError> {
        let message = ExistsManyRequest {
            keys: keys.iter().map(|key| (*key).to_owned()).collect(),
            consistency: options.consistency.to_wire(),
            degrade: options.degrade,
        };
        let send = async |mut cache: Cache, request| cache.exists_many(request).await;
        let subject = CallTarget::many("EXISTS", keys.len());
        let answer = self.call(subject, message, options, send);
        let answer = answer.await.map_err(|(error, _)| error)?;
        let results = answer.results.into_iter().map(|one| match one.result {
            Some(exists_result::Result::Response(answer)) => Ok(answer.found()),
            Some(exists_result::Result::Failure(failure)) => Err(failure.into()),
            None => Err(NO_RESULT),
        });
        check_count(results.collect(), keys.len())
    }

    /// Reads many keys in one call. Returns a result for each key, in the order of `keys`.
    ///
    /// # Errors
    /// If the call as a whole has failed; see [`ClientError`]. Reads can always be retried.
    pub async fn get_many(
        &self,
        keys: &[&str],
        options: &CallOptions,
    ) -> Result<Vec<Result<Read, ClientError>>, ClientError> {
        let message = GetManyRequest {
            keys: keys.iter().map(|key| (*key).to_owned()).collect(),
            consistency: options.consistency.to_wire(),
            degrade: options.degrade,
            fill: None,
        };
        let send = async |mut cache: Cache, request| cache.get_many(request).await;
        let subject = CallTarget::many("GET", keys.len());
        let answer = self.call(subject, message, options, send);
        let answer = answer.await.map_err(|(error, _)| error)?;
        let results = answer.results.into_iter();
        let results = results.map(|one| match one.result {
            Some(get_result::Result::Response(read)) => read.try_into(),
            Some(get_result::Result::Failure(failure)) => Err(failure.into()),
            None => Err(NO_RESULT),
        });
        check_count(results.collect(), keys.len())
    }

    /// Stores many values in one call. Returns a result for each value, in the order of `values`.
    ///
    /// If a key occurs more than once, its last value wins. The call is not atomic: some values may be stored, and
    /// others not.
    ///
    /// # Errors
    /// If the call as a whole has failed; see [`ClientError`]. [`ClientError::outcome`] tells whether values may have
    /// been stored.
    pub async fn set_many(
        &self,
        values: Vec<(String, Value, Ttl)>,
        options: &CallOptions,
    ) -> Result<Vec<Result<Written, ClientError>>, ClientError> {
        let count = values.len();
        let item = |(key, value, ttl): (String, Value, Ttl)| SetItem {
            key,
            data: Some(match value.into_wire() {
                set_request::Data::Value(text) => set_item::Data::Value(text),
                set_request::Data::ValueBytes(bytes) => set_item::Data::ValueBytes(bytes),
            }),
            ttl: ttl.to_wire(),
            ..SetItem::default()
        };
        let message = SetManyRequest {
            items: values.into_iter().map(item).collect(),
            consistency: options.consistency.to_wire(),
            degrade: options.degrade,
        };
        let send = async |mut cache: Cache, request| cache.set_many(request).await;
        let subject = CallTarget::many("SET", count);
        let answer = self.call(subject, message, options, send);
        let answer = answer.await.map_err(|(error, _)| error)?;
        let results = answer.results.into_iter();
        let results = results.map(|one| match one.result {
            Some(set_result::Result::Response(written)) => written.try_into(),
            Some(set_result::Result::Failure(failure)) => Err(failure.into()),
            None => Err(NO_RESULT),
        });
        check_count(results.collect(), count)
    }

    /// Deletes many keys in one call. Returns a result for each key, in the order of `keys`.
    ///
    /// # Errors
    /// If the call as a whole has failed; see [`ClientError`]. [`ClientError::outcome`] tells whether keys may have
    /// been deleted.
    pub async fn delete_many(
        &self,
        keys: &[&str],
        options: &CallOptions,
    ) -> Result<Vec<Result<Deleted, ClientError>>, ClientError> {
        let message = DeleteManyRequest {
            keys: keys.iter().map(|key| (*key).to_owned()).collect(),
            consistency: options.consistency.to_wire(),
            degrade: options.degrade,
            keep_stale: None,
        };
        let send = async |mut cache: Cache, request| cache.delete_many(request).await;
        let subject = CallTarget::many("DELETE", keys.len());
        let answer = self.call(subject, message, options, send);
        let answer = answer.await.map_err(|(error, _)| error)?;
        let results = answer.results.into_iter();
        let results = results.map(|one| match one.result {
            Some(delete_result::Result::Response(deleted)) => deleted.try_into(),
            Some(delete_result::Result::Failure(failure)) => Err(failure.into()),
            None => Err(NO_RESULT),
        });
        check_count(results.collect(), keys.len())
    }

    /// Returns the health of the node, and of the cluster as the node sees it.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn health(&self) -> Result<HealthResponse, ClientError> {
        let mut cache = self.node.cache.clone();
        let call = cache.health(request(HealthRequest {}, self.timeout));
        self.with_endpoint(bounded(self.timeout, call).await)
    }

    /// Returns the status of all nodes, collected by the connected node, and whether their views of the cluster agree.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn cluster_status(&self) -> Result<StatusResponse, ClientError> {
        let mut cluster = self.node.cluster.clone();
        let call = cluster.status(request(StatusRequest {}, self.timeout));
        self.with_endpoint(bounded(self.timeout, call).await)
    }

    /// Returns the status of all members, their samples of the last 15 minutes, and their last events.
    ///
    /// With `from_millis` set to `until_millis` of an earlier response, returns only new samples and events. With 0, returns
    /// all. Requires the `read` permission.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn cluster_history(&self, from_millis: u64) -> Result<HistoryResponse, ClientError> {
        let mut cluster = (self.node.cluster.clone()).max_decoding_message_size(REPORT_BYTES_MAX);
        let call = cluster.history(request(HistoryRequest { from_millis }, self.timeout));
        self.with_endpoint(bounded(self.timeout, call).await)
    }

    /// Returns which keys and clients use the memory and the network of the cluster. Requires the `admin` permission.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn cluster_usage(&self) -> Result<UsageResponse, ClientError> {
        let mut cluster = (self.node.cluster.clone()).max_decoding_message_size(REPORT_BYTES_MAX);
        let call = cluster.usage(request(UsageRequest {}, self.timeout));
        self.with_endpoint(bounded(self.timeout, call).await)
    }

    /// Returns the members of the cluster as the connected node sees them.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn cluster_members(&self) -> Result<MembersResponse, ClientError> {
        let mut cluster = self.node.cluster.clone();
        let call = cluster.members(request(MembersRequest {}, self.timeout));
        self.with_endpoint(bounded(self.timeout, call).await)
    }

    /// Returns the owners of a key, as the connected node sees them, highest rendezvous score first.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn owners(&self, key: &str) -> Result<OwnersResponse, ClientError> {
        let mut cluster = self.node.cluster.clone();
        let message = OwnersRequest {
            key: key.to_owned(),
        };
        let call = cluster.owners(request(message, self.timeout));
        self.with_endpoint(bounded(self.timeout, call).await)
    }

    /// Executes a call on keys. By default, the call goes to the connected node. With [`Routing::Owners`], this method
    /// chooses the node. If that node is unreachable or unavailable, the call was certainly not applied. The method
    /// then retries once at another node, provided that at least half of the timeout is left. Without routing, it repeats
    /// only a call that a closing connection has not processed.
    pub(crate) async fn call<M: Clone, T>(
        &self,
        subject: CallTarget<'_>,
        message: M,
        options: &CallOptions,
        send: impl AsyncFn(Cache, Request<M>) -> Result<Response<T>, Status>,
    ) -> Result<T, (ClientError, Option<Box<Explain>>)> {
        let timeout = options.timeout.unwrap_or(self.timeout);
        let budget = Budget::start(timeout);
        let Some(owners) = &self.owners else {
            let (mut pauses, mut left) = (REPEAT_PAUSES.into_iter(), timeout);
            loop {
                let answer = self
                    .call_at(&self.node, subject, message.clone(), left, &send)
                    .await;
                let is_repeatable = matches!(&answer, Err((error, _)) if error.is_unprocessed());
                let Some(time) = pauses
                    .next()
                    .filter(|it| is_repeatable && budget.left() >= timeout / 2 + *it)
                else {
                    return answer;
                };
                if !time.is_zero() {
                    Box::pin(pause(time)).await;
                }
                left = budget.left();
            }
        };
        let node = owners.choose(subject.key, None);
        let node = node.unwrap_or_else(|| Arc::clone(&self.node));
        let answer = self.call_at(&node, subject, message.clone(), timeout, &send);
        let answer = answer.await;
        let Err((error, _)) = &answer else {
            return answer;
        };
        owners.failed(&node, error);
        let is_retryable = matches!(
            error,
            ClientError::Unreachable { .. } | ClientError::Unavailable { .. }
        );
        let left = budget.left();
        if !is_retryable || left < timeout / 2 {
            return answer;
        }
        let Some(other) = owners.choose(subject.key, Some(&node)) else {
            return answer;
        };
        let answer = self.call_at(&other, subject, message, left, &send).await;
        if let Err((error, _)) = &answer {
            owners.failed(&other, error);
        }
        answer
    }

    /// Executes a call on keys at one node, and records its span.
    async fn call_at<M, T>(
        &self,
        node: &Node,
        subject: CallTarget<'_>,
        message: M,
        timeout: Duration,
        send: &impl AsyncFn(Cache, Request<M>) -> Result<Response<T>, Status>,
    ) -> Result<T, (ClientError, Option<Box<Explain>>)> {
        let span = if self.spans {
            CallSpan::begin(subject.operation, &node.endpoint, subject.items)
        } else {
            CallSpan::off()
        };
        let mut request = request(message, timeout);
        span.inject(request.metadata_mut());
        let tracker = SendTracker::attach(&mut request);
        let answer = bounded_explained(timeout, send(node.cache.clone(), request)).await;
        let answer = answer.map_err(|(error, explain)| (tracker.classify(error, timeout), explain));
        if let Err((error, _)) = &answer
            && error.is_silence()
        {
            node.check_connection();
        }
        span.end(answer.as_ref().err().map(|(error, _)| error));
        answer.map_err(|(error, explain)| (error.at(&node.endpoint), explain))
    }

    /// Adds the endpoint of the connected node to an `Unreachable` error. Returns other results unchanged.
    pub(crate) fn with_endpoint<T>(
        &self,
        result: Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        result.map_err(|error| error.at(&self.node.endpoint))
    }
}

/// Splits a response or an error into the call's result and the node's `Explain` message. `take` removes that message
/// from a response.
pub(crate) fn explained<W, T: TryFrom<W, Error = ClientError>>(
    answer: Result<W, (ClientError, Option<Box<Explain>>)>,
    take: impl FnOnce(&mut W) -> Option<Box<Explain>>,
) -> Explained<T> {
    match answer {
        Ok(mut answer) => Explained {
            explain: take(&mut answer).map(|explain| *explain),
            outcome: answer.try_into(),
        },
        Err((error, explain)) => Explained {
            explain: explain.map(|explain| *explain),
            outcome: Err(error),
        },
    }
}

/// Operation and keys of a call, for routing and spans.
#[derive(Clone, Copy)]
pub(crate) struct CallTarget<'a> {
    operation: &'static str,
    /// The key, if the call concerns exactly one. `None` for batches, scans and flushes.
    key: Option<&'a str>,
    /// Number of keys in a batch. `None` for other calls.
    items: Option<usize>,
}

impl<'a> CallTarget<'a> {
    pub(crate) const fn one(operation: &'static str, key: &'a str) -> Self {
        Self {
            key: Some(key),
            ..Self::all(operation)
        }
    }

    pub(crate) const fn all(operation: &'static str) -> Self {
        Self {
            operation,
            key: None,
            items: None,
        }
    }

    const fn many(operation: &'static str, count: usize) -> Self {
        Self {
            items: Some(count),
            ..Self::all(operation)
        }
    }
}

const NO_RESULT: ClientError = ClientError::bad_answer("an item has no result");

/// Checks that a batch has as many results as items.
fn check_count<T>(results: Vec<T>, count: usize) -> Result<Vec<T>, ClientError> {
    if results.len() == count {
        Ok(results)
    } else {
        Err(ClientError::bad_answer(
            "the number of results differs from the number of items",
        ))
    }
}

impl From<Failure> for ClientError {
    fn from(failure: Failure) -> Self {
        let Failure {
            reason, message, ..
        } = failure;
        let code = Code::from(failure.code);
        match code {
            Code::ResourceExhausted if reason == crate::error::OUT_OF_MEMORY => {
                Self::Rejected { code, message }
            }
            Code::ResourceExhausted => Self::Shed {
                message,
                retry_after: Some(Duration::from_millis(failure.retry_after_ms.into())),
            },
            Code::Unavailable => Self::Unavailable { reason, message },
            Code::DeadlineExceeded => Self::DeadlineExceeded { message },
            Code::InvalidArgument => Self::Rejected { code, message },
            _ => Self::Unknown { code, message },
        }
    }
}
