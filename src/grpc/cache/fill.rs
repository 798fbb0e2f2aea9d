//! The method `Get`, with and without `fill`.

use std::{pin::pin, sync::Arc};

use futures_util::future::Either;
use shard_cache_proto::cache as pb;
use tonic::{Status, metadata::MetadataMap};

use super::{CacheApi, KeyMessage};
use crate::{
    envelope::Token,
    frontend::{
        ApiError, Invalid,
        convert::{check_readable, wire_duration},
        fills::{Fill, Filled, Filler},
        request_guard::in_call_span,
        status::ExplainedError,
    },
    grpc::respond::EncodedGetResponse,
    telemetry::{Api, Op},
};

impl CacheApi {
    /// Executes `Get`.
    pub fn get(
        &self,
        metadata: &MetadataMap,
        message: pb::GetRequest,
    ) -> impl Future<Output = Result<EncodedGetResponse, Status>> {
        match message.fill {
            None => Either::Left(self.execute(metadata, message)),
            Some(fill) => Either::Right(self.get_or_fill(metadata, message, fill)),
        }
    }

    async fn get_or_fill(
        &self,
        metadata: &MetadataMap,
        message: pb::GetRequest,
        fill: pb::Fill,
    ) -> Result<EncodedGetResponse, Status> {
        let (guard, arrived) = (self.guard(), self.now());
        let window = self.window(arrived, metadata);
        let until = window.as_ref().map_or(arrived, |it| it.deadline);
        let span = guard.begin_span(pb::GetRequest::METHOD, Op::Get, metadata.as_ref());
        let trace = span.as_deref().map(|span| Arc::clone(span.scope()));
        let mut explain = None;
        let result = {
            let work = pin!(async {
                let mut asked = None;
                let read = self.execute_request(Op::Get, None, arrived, || {
                    let mut request = self.request_of(message, window?)?;
                    request.trace.clone_from(&trace);
                    asked = Some((request.key.clone(), request.options, fill_of(fill)?));
                    Ok(request)
                });
                let (read, explained) = match read.await {
                    Ok((read, explained)) => (Ok(read), explained),
                    Err(refused) => (Err(refused.error), refused.explain),
                };
                explain = explained;
                match (read?, asked) {
                    (read, Some((key, options, fill))) if !guard.is_fresh(&read) => {
                        // Boxed because it would enlarge the future of every hit.
                        Box::pin(async {
                            let filler = Filler::new(guard, Api::Grpc, fill, options, trace);
                            self.readable(filler.complete(&key, read).await?)
                        })
                        .await
                    }
                    (read, _) => Ok(read.into()),
                }
            });
            in_call_span(Api::Grpc, Op::Get, span, work).await
        };
        match result {
            Ok(filled) => Ok(response(filled, explain)),
            Err(error) => {
                Err(Box::pin(self.refuse(ExplainedError { error, explain }, until)).await)
            }
        }
    }

    /// Checks the size of a value that a read has waited for.
    pub(super) fn readable(&self, filled: Filled) -> Result<Filled, ApiError> {
        let hit = filled.read.hit.as_ref();
        hit.map_or(Ok(()), |it| check_readable(&it.value, &self.guard.limits))?;
        Ok(filled)
    }
}

pub(super) fn fill_of(wire: pb::Fill) -> Result<Fill, Invalid> {
    let token_ttl = wire_duration("token_ttl", wire.token_ttl)?;
    Fill::new(
        token_ttl,
        wire_duration("wait", wire.wait)?,
        wire.accept_stale,
    )
}

pub(super) fn response(filled: Filled, explain: Option<Box<pb::Explain>>) -> EncodedGetResponse {
    let mut response = pb::GetRequest::response(filled.read, explain);
    response.rest.fill_token = filled.token.map_or(0, Token::get);
    response.rest.stale = filled.is_stale;
    response
}
