//! Calls on all keys of the cluster.

use std::time::Duration;

use shard_cache_proto::cache::{DeletePrefixRequest, FlushRequest, ScanRequest};

use crate::{
    client::{CallTarget, Client},
    error::ClientError,
    node::Cache,
    request::CallOptions,
};

/// The default timeout of a delete by prefix, which is the longest that a node allows by default.
const DELETE_PREFIX_TIMEOUT: Duration = Duration::from_secs(30);

/// A scan of the cluster's keys, page by page. Create it with [`Client::scan`].
///
/// A key that exists during the whole scan is returned at least once, even if nodes fail, join or leave meanwhile. It
/// may be returned more than once. Keys that are added or deleted during the scan may or may not be returned.
#[derive(Clone, Debug)]
pub struct Scan {
    client: Client,
    prefix: String,
    options: CallOptions,
    /// Start of the next page. `None` after the last one.
    cursor: Option<u64>,
    binary_keys: u64,
}

impl Client {
    /// Lists the keys that begin with `prefix`, or all keys if it is empty.
    ///
    /// The scan sends its first request when you call [`Scan::next_page`]. It ignores all `options` except the timeout,
    /// which applies to each page separately.
    ///
    /// ```no_run
    /// # use shard_cache_client::{CallOptions, Client, ClientError};
    /// # async fn example(client: Client) -> Result<(), ClientError> {
    /// let mut scan = client.scan("session/", &CallOptions::default());
    /// while let Some(keys) = scan.next_page().await? {
    ///     println!("{keys:?}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn scan(&self, prefix: &str, options: &CallOptions) -> Scan {
        Scan {
            client: self.clone(),
            prefix: prefix.to_owned(),
            options: *options,
            cursor: Some(0),
            binary_keys: 0,
        }
    }

    /// Deletes the keys that begin with `prefix`, which must not be empty. Returns how many had a value.
    ///
    /// Keys that are written during the call may remain. The call ignores all `options` except the timeout, which is 30 s
    /// by default.
    ///
    /// # Errors
    /// See [`ClientError`]. Some keys may have been deleted, and you can repeat the call.
    pub async fn delete_prefix(
        &self,
        prefix: &str,
        options: &CallOptions,
    ) -> Result<u64, ClientError> {
        let message = DeletePrefixRequest {
            prefix: prefix.to_owned(),
        };
        let options = CallOptions {
            timeout: options.timeout.or(Some(DELETE_PREFIX_TIMEOUT)),
            ..*options
        };
        let send = async |mut cache: Cache, request| cache.delete_prefix(request).await;
        let answer = self.call(CallTarget::all("DELETE"), message, &options, send);
        Ok(answer.await.map_err(|(error, _)| error)?.deleted())
    }

    /// Deletes all keys of the cluster, except those that Redis clients have written to databases 1 to 15.
    ///
    /// Afterwards, reads at `QUORUM` and `ALL` no longer return values that were acknowledged before the call. Values
    /// that are written during the call may or may not be deleted, and values that are written after it are kept. The
    /// call ignores all `options` except the timeout.
    ///
    /// # Errors
    /// See [`ClientError`]. [`ClientError::outcome`] tells whether keys may have been deleted.
    pub async fn flush(&self, options: &CallOptions) -> Result<(), ClientError> {
        let send = async |mut cache: Cache, request| cache.flush(request).await;
        let answer = self.call(CallTarget::all("FLUSH"), FlushRequest {}, options, send);
        answer.await.map(|_| ()).map_err(|(error, _)| error)
    }
}

impl Scan {
    /// Returns the next page of keys, or `None` after the last one. A page can be empty.
    ///
    /// # Errors
    /// See [`ClientError`]. To retry the same page, call this again.
    pub async fn next_page(&mut self) -> Result<Option<Vec<String>>, ClientError> {
        let Some(cursor) = self.cursor else {
            return Ok(None);
        };
        let message = ScanRequest {
            prefix: self.prefix.clone(),
            cursor,
            limit: 0,
        };
        let send = async |mut cache: Cache, request| cache.scan(request).await;
        let answer = self
            .client
            .call(CallTarget::all("SCAN"), message, &self.options, send);
        let page = answer.await.map_err(|(error, _)| error)?;
        self.cursor = page.next_cursor;
        self.binary_keys += u64::from(page.binary_keys);
        Ok(Some(page.keys))
    }

    /// Number of keys omitted from the pages so far because they are not valid UTF-8. Redis clients can write such
    /// keys.
    #[must_use]
    pub const fn binary_keys(&self) -> u64 {
        self.binary_keys
    }
}
