//! Scans and flushes for gRPC and HTTP clients, with the same validation, admission and metrics as other requests.
//!
//! For gRPC and HTTP clients, scans and flushes apply to database 0 of the Redis protocol, and scans return only keys
//! that are valid UTF-8. The console scans all keys of any database.

use std::{pin::pin, time::Duration};

use bytes::Bytes;
use http::HeaderMap;
use shard_cache_proto::cache::ScanResponse;

use super::{convert::Invalid, request_guard::RequestGuard, status::ApiError};
use crate::{
    clock::Monotonic,
    coordinator::CommandResult,
    key::Database,
    keyspace::{Keyspace, ScanPage, ScanRequest, Scope},
    security::Access,
    telemetry::{Api, Op, traces::Span},
};

/// Default number of keys in a page.
const KEYS_DEFAULT: usize = 1000;

/// Context of a scan or flush: the client, the arrival time and the deadline.
pub(crate) struct RequestContext {
    pub(crate) api: Api,
    pub(crate) access: Access,
    pub(crate) at: Monotonic,
    pub(crate) deadline: Result<Monotonic, ApiError>,
    /// Whether the client has set no deadline, so that a flush waits for its outcome.
    pub(super) awaits_outcome: bool,
    /// The tracing span. `None` if the request is not sampled.
    pub(crate) span: Option<Box<Span>>,
}

/// Parameters of a scan, before validation.
#[derive(Clone, Default)]
pub(crate) struct ScanParameters {
    pub(crate) database: Database,
    pub(crate) prefix: Bytes,
    pub(crate) cursor: u64,
    /// Page size. 0 selects the default.
    pub(crate) limit: usize,
}

impl RequestGuard {
    /// Creates the context of a scan or flush that arrives now. `name` is the name of its span: see
    /// [`Self::begin_span`].
    pub(crate) fn context(
        &self,
        api: Api,
        access: Access,
        name: &'static str,
        op: Op,
        headers: &HeaderMap,
        timeout: Result<Option<Duration>, Invalid>,
    ) -> RequestContext {
        let at = self.clock.monotonic();
        let awaits_outcome = matches!(timeout, Ok(None));
        let deadline = timeout.map_err(ApiError::from);
        RequestContext {
            api,
            access,
            at,
            deadline: deadline.and_then(|timeout| self.deadline(at, timeout)),
            awaits_outcome,
            span: self.begin_span(name, op, headers),
        }
    }

    pub(crate) async fn scan_all_keys(
        &self,
        context: RequestContext,
        parameters: ScanParameters,
    ) -> Result<ScanPage, ApiError> {
        self.scan_in(&self.keyspace, context, parameters).await
    }

    /// Like [`Self::scan_all_keys`], for keys to delete.
    pub(crate) async fn scan_for_deletion(
        &self,
        context: RequestContext,
        parameters: ScanParameters,
    ) -> Result<ScanPage, ApiError> {
        self.scan_in(&self.keyspace.for_deletion(), context, parameters)
            .await
    }

    async fn scan_in(
        &self,
        keyspace: &Keyspace,
        context: RequestContext,
        parameters: ScanParameters,
    ) -> Result<ScanPage, ApiError> {
        let mut page = ScanPage::default();
        {
            let page_out = &mut page;
            let work = pin!(async move {
                let keys_max = self.keys_max(&parameters)?;
                let allowed = context.access.scan(&parameters.prefix);
                allowed.map_err(|denied| self.refused(denied))?;
                let request = ScanRequest {
                    database: parameters.database,
                    prefix: parameters.prefix,
                    cursor: parameters.cursor,
                    keys_max,
                    deadline: context.deadline?,
                };
                *page_out = keyspace.scan(request).await?;
                Ok(CommandResult::default())
            });
            self.execute(context.api, Op::Scan, context.at, context.span, work)
                .await?;
        }
        Ok(page)
    }

    /// Returns the text keys of a page, and the number of its binary keys.
    pub(crate) async fn scan(
        &self,
        context: RequestContext,
        parameters: ScanParameters,
    ) -> Result<ScanResponse, ApiError> {
        let page = self.scan_all_keys(context, parameters).await?;
        let count = page.keys.len();
        let keys = page.keys.into_iter();
        let keys: Vec<_> = keys
            .filter_map(|key| String::from_utf8(key.into()).ok())
            .collect();
        Ok(ScanResponse {
            binary_keys: u32::try_from(count - keys.len()).unwrap_or(u32::MAX),
            keys,
            next_cursor: page.next_cursor,
        })
    }

    pub(crate) async fn flush(&self, context: RequestContext) -> Result<(), ApiError> {
        let work = pin!(async move {
            context
                .access
                .all_keys()
                .map_err(|denied| self.refused(denied))?;
            let scope = Scope::Database(Database::DEFAULT);
            let flush = |deadline| self.keyspace.flush(scope, deadline);
            match context.awaits_outcome {
                true => self.repeat_on_keyspace(context.deadline?, flush).await?,
                false => flush(context.deadline?).await?,
            }
            Ok(CommandResult::default())
        });
        self.execute(context.api, Op::Flush, context.at, context.span, work)
            .await?;
        Ok(())
    }

    fn keys_max(&self, parameters: &ScanParameters) -> Result<usize, Invalid> {
        let (size, max) = (parameters.prefix.len(), self.limits.max_key_size);
        if size > max {
            return Err(Invalid::LongPrefix { size, max });
        }
        let max = self.limits.max_batch_items;
        match parameters.limit {
            0 => Ok(KEYS_DEFAULT.min(max)),
            limit if limit > max => Err(Invalid::PageLimit { limit, max }),
            limit => Ok(limit),
        }
    }
}
