//! A cache in front of a database: reads that load their misses.

use std::time::Duration;

use shard_cache_proto::cache::{Fill, GetRequest, GetResponse, SetRequest, delete_request::Mode};

use crate::{
    client::{CallTarget, Client},
    error::ClientError,
    node::Cache,
    request::{CallOptions, Deleted, Read, Ttl, Value, wire_duration},
};

/// Options of [`Client::get_or_load`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LoadOptions {
    /// Time to live of a loaded value.
    pub ttl: Ttl,
    /// After this time, one caller loads the value again. `None` by default.
    pub stale_after: Option<Duration>,
    /// Whether to return a stale value instead of waiting for another caller's load. `false` by default.
    pub accept_stale: bool,
    /// If a load takes longer than this, another caller loads the value too. 5 s by default, and at most 10 minutes.
    pub token_ttl: Duration,
    /// The longest wait for another caller's load. The caller then loads the value itself, but does not store it. 10 s by
    /// default.
    pub wait: Duration,
}

impl Default for LoadOptions {
    fn default() -> Self {
        Self {
            ttl: Ttl::Default,
            stale_after: None,
            accept_stale: false,
            token_ttl: Duration::from_secs(5),
            wait: Duration::from_secs(10),
        }
    }
}

/// The result of [`Client::get_or_load`].
#[derive(Debug)]
pub struct Loaded {
    /// The value, from the cache or from the loader.
    pub value: Value,
    /// Whether the value is past its [`LoadOptions::stale_after`], or was [invalidated](Client::invalidate).
    pub is_stale: bool,
    /// Set if a call to the cache has failed. The value then comes from the loader.
    pub cache_error: Option<ClientError>,
}

impl Client {
    /// Returns the value of a key. If it has no fresh one, one caller in the cluster runs `load` and stores the result, and
    /// the others wait for it. The result is not stored if the key is written or deleted meanwhile, so change the database
    /// first, and then [delete](Self::delete) the key.
    ///
    /// If the cache fails, the call returns the result of `load` with [`Loaded::cache_error`].
    ///
    /// ```no_run
    /// # use shard_cache_client::{Client, LoadOptions, Value};
    /// # async fn read_user(id: u64) -> std::io::Result<String> { Ok(String::new()) }
    /// # async fn example(client: Client) -> std::io::Result<()> {
    /// let load = || async { read_user(7).await.map(Value::from) };
    /// let user = client.get_or_load("user:7", &LoadOptions::default(), load).await?;
    /// println!("{:?}", user.value);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The error of `load`. A waiting caller then loads the value.
    pub async fn get_or_load<E, F>(
        &self,
        key: &str,
        options: &LoadOptions,
        load: impl FnOnce() -> F,
    ) -> Result<Loaded, E>
    where
        F: Future<Output = Result<Value, E>>,
    {
        let loaded = |value, is_stale, cache_error| Loaded {
            value,
            is_stale,
            cache_error,
        };
        let read = self.get_for_fill(key, options).await.and_then(|response| {
            let (token, is_stale) = (response.fill_token, response.stale);
            Ok((token, is_stale, Read::try_from(response)?.hit))
        });
        let token = match read {
            Ok((0, is_stale, Some(hit))) => return Ok(loaded(hit.value, is_stale, None)),
            Ok((0, ..)) | Err(_) => return Ok(loaded(load().await?, false, read.err())),
            Ok((token, ..)) => token,
        };
        match load().await {
            Ok(value) => {
                let stored = self.fill(key, token, value.clone(), options).await;
                Ok(loaded(value, false, stored.err()))
            }
            Err(error) => {
                let (mode, call) = (Some(Mode::FillToken(token)), CallOptions::default());
                // If this fails, the next caller gets a token after `token_ttl`.
                self.delete_one(key, mode, &call, false).await;
                Err(error)
            }
        }
    }

    /// Deletes a key, but keeps its value this long for callers with [`LoadOptions::accept_stale`], until one has loaded it
    /// again.
    ///
    /// # Errors
    /// As [`Self::delete`].
    pub async fn invalidate(
        &self,
        key: &str,
        keep_stale: Duration,
        options: &CallOptions,
    ) -> Result<Deleted, ClientError> {
        let mode = Mode::KeepStale(wire_duration(keep_stale));
        self.delete_one(key, Some(mode), options, false)
            .await
            .outcome
    }

    /// Reads without waiting first, so that a node that hangs delays a hit only by the usual timeout.
    async fn get_for_fill(
        &self,
        key: &str,
        options: &LoadOptions,
    ) -> Result<GetResponse, ClientError> {
        let get = async |wait: Duration| {
            let message = GetRequest {
                key: key.to_owned(),
                fill: Some(Fill {
                    token_ttl: Some(wire_duration(options.token_ttl)),
                    wait: Some(wire_duration(wait)),
                    accept_stale: options.accept_stale,
                }),
                ..GetRequest::default()
            };
            let call = CallOptions {
                timeout: Some(self.timeout.saturating_add(wait)),
                ..CallOptions::default()
            };
            let send = async |mut cache: Cache, request| cache.get(request).await;
            let answer = self.call(CallTarget::one("GET", key), message, &call, send);
            answer.await.map_err(|(error, _)| error)
        };
        match get(Duration::ZERO).await? {
            first if first.found() || first.fill_token != 0 || options.wait.is_zero() => Ok(first),
            _ => get(options.wait).await,
        }
    }

    async fn fill(
        &self,
        key: &str,
        token: u64,
        value: Value,
        options: &LoadOptions,
    ) -> Result<(), ClientError> {
        let message = SetRequest {
            key: key.to_owned(),
            data: Some(value.into_wire()),
            ttl: options.ttl.to_wire(),
            fill_token: Some(token),
            stale_after: options.stale_after.map(wire_duration),
            ..SetRequest::default()
        };
        let send = async |mut cache: Cache, request| cache.set(request).await;
        let call = CallOptions::default();
        let answer = self.call(CallTarget::one("SET", key), message, &call, send);
        answer.await.map(drop).map_err(|(error, _)| error)
    }
}
