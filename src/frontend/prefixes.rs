//! Deletes the keys with a prefix: scans for a page of keys, deletes them, and continues.

use std::pin::pin;

use bytes::Bytes;
use futures_util::future::try_join_all;
use http::StatusCode;

use super::{
    ApiError, Invalid, RequestGuard, ScanParameters,
    keyspace::RequestContext,
    request_guard::{SpanResult, in_call_span},
};
use crate::{
    clock::Monotonic,
    coordinator::{Command, Request, RequestOptions},
    key::{Database, Key},
    telemetry::{
        Api, Op,
        traces::{KeyValue, Span},
    },
};

const CONCURRENT_DELETES: usize = 64;

/// The number of deleted keys that had a value.
struct Deleted(u64);

impl SpanResult for Deleted {
    fn http_status(&self, _: Op) -> StatusCode {
        StatusCode::OK
    }

    fn describe(&self, _: Op, span: &mut Span) {
        span.note([KeyValue::new("shard_cache.deleted", self.0.cast_signed())]);
    }
}

impl RequestGuard {
    /// Deletes the keys of database 0 with a prefix. Returns how many had a value.
    pub(crate) async fn delete_prefix(
        &self,
        mut context: RequestContext,
        prefix: Bytes,
    ) -> Result<u64, ApiError> {
        let span = context.span.take();
        let work = pin!(self.delete_pages(&context, prefix));
        Ok(in_call_span(context.api, Op::Delete, span, work).await?.0)
    }

    async fn delete_pages(
        &self,
        context: &RequestContext,
        prefix: Bytes,
    ) -> Result<Deleted, ApiError> {
        let mut until = context.deadline.clone()?;
        if context.awaits_outcome {
            until = context.at + self.limits.max_request_timeout;
        }
        if prefix.is_empty() {
            return Err(Invalid::EmptyPrefix.into());
        }
        (context.access.key(true, &prefix)).map_err(|denied| self.refused(denied))?;
        let (mut parameters, mut deleted) = (
            ScanParameters {
                prefix,
                ..ScanParameters::default()
            },
            0,
        );
        loop {
            let error = match self
                .delete_page(context, parameters.clone(), until, &mut deleted)
                .await
            {
                Ok(None) => return Ok(Deleted(deleted)),
                Ok(Some(cursor)) => {
                    parameters.cursor = cursor;
                    None
                }
                Err(error) => Some(error),
            };
            if self.clock.monotonic() >= until {
                return Err(ApiError::PartlyDeleted { deleted });
            }
            match error {
                None => {}
                Some(ApiError::Overloaded(shed)) => self.clock.sleep(shed.pushback()).await,
                Some(error) => return Err(error),
            }
        }
    }

    /// Returns the cursor of the next page.
    async fn delete_page(
        &self,
        context: &RequestContext,
        parameters: ScanParameters,
        until: Monotonic,
        deleted: &mut u64,
    ) -> Result<Option<u64>, ApiError> {
        let scan = RequestContext {
            access: context.access.clone(),
            at: self.clock.monotonic(),
            deadline: Ok(until),
            span: None,
            ..*context
        };
        let page = self.scan_for_deletion(scan, parameters).await?;
        *deleted += self
            .delete_keys(context.api, Database::DEFAULT, &page.keys, until)
            .await?;
        Ok(page.next_cursor)
    }

    /// Deletes keys. Returns how many had a value.
    pub(crate) async fn delete_keys(
        &self,
        api: Api,
        database: Database,
        names: &[Bytes],
        deadline: Monotonic,
    ) -> Result<u64, ApiError> {
        let delete = async |name: &Bytes| {
            let arrived = self.clock.monotonic();
            let request = Request {
                key: Key::new(database.stored(name.clone())),
                command: Command::Delete,
                options: RequestOptions::quorum(arrived, deadline),
                trace: None,
            };
            let work = pin!(async { Ok(self.coordinate(request).await.result?) });
            let done = self.execute(api, Op::Delete, arrived, None, work).await?;
            Ok::<_, ApiError>(u64::from(done.found))
        };
        let mut deleted = 0;
        for some in names.chunks(CONCURRENT_DELETES) {
            let deletes = Vec::from_iter(some.iter().map(&delete));
            deleted += try_join_all(deletes).await?.iter().sum::<u64>();
        }
        Ok(deleted)
    }
}
