//! Dispatches the calls of all gRPC services of the client port except `cache.CacheService`.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http_body::Body;
use shard_cache_proto::cluster::{
    AcceptLossesRequest, DiagnosticsRequest, DiscardRingRequest, DrainRequest, DropHintsRequest,
    ForgetRequest, HistoryRequest, ListHintsRequest, MembersRequest, OwnersRequest, ReloadRequest,
    SafeToStopRequest, SetLogLevelRequest, StatusRequest, UsageRequest,
};
use tonic::Status;

use super::{
    call::Call,
    health::is_probe,
    respond::{GrpcResponse, refuse, respond_encoded, respond_stream, unknown_method},
    router::Router,
};
use crate::{
    coordinator::Unavailable,
    documents::hide_keys,
    frontend::{
        admin::{expect_operator, progress_reports},
        convert,
        limits::MessageLimit,
        status::ApiError,
    },
    telemetry::Api,
};

/// Names of all services except `cache.CacheService`.
pub(super) const OTHER_SERVICES: &[&str] = &[
    "shardcache.v1.Cluster",
    "shardcache.v1.Admin",
    "grpc.health.v1.Health",
    "grpc.reflection.v1.ServerReflection",
    "grpc.reflection.v1alpha.ServerReflection",
];
/// Number of services at the start of [`OTHER_SERVICES`] that exist even if reflection is disabled.
pub(super) const WITHOUT_REFLECTION: usize = 3;

impl Router {
    /// Dispatches a call by its path, with the size limit of the method.
    pub(super) async fn dispatch_service<B>(&self, path: &str, call: Call<B>) -> GrpcResponse
    where
        B: Body<Data = Bytes, Error = Status> + Send + Unpin + 'static,
    {
        let Self {
            admin,
            health,
            reflected,
            ..
        } = self;
        let guard = self.api.guard();
        let (queries, limits) = (&guard.queries, &guard.limits);
        let sent = guard.metrics.response_bytes.get(Api::Grpc);
        if !is_probe(path)
            && let Err(denied) = call.access.cluster_state()
        {
            return refuse(ApiError::from(denied).into());
        }
        let key = MessageLimit::of_key(limits);
        let small = MessageLimit::of_small();
        let (access, from) = (call.access.clone(), call.caller.from.remote_addr());
        let expect_operator = || expect_operator(&access, from);
        let answer = match path {
            "/shardcache.v1.Cluster/Status" => {
                let status = async |_: StatusRequest| {
                    let mut status = queries.status().await;
                    if expect_operator().is_err() {
                        hide_keys(&mut status);
                    }
                    Ok(status)
                };
                call.unary(small, status).await
            }
            "/shardcache.v1.Cluster/History" => {
                let history = async |request: HistoryRequest| {
                    access.history().map_err(|denied| guard.refused(denied))?;
                    let mut history = Arc::clone(queries).history(request.from_millis).await;
                    if expect_operator().is_err() {
                        history.status.iter_mut().for_each(hide_keys);
                    }
                    Ok(history)
                };
                call.unary(small, history).await
            }
            "/shardcache.v1.Cluster/Usage" => {
                let usage = async |_: UsageRequest| {
                    access.all_keys().map_err(|denied| guard.refused(denied))?;
                    Ok(Arc::clone(queries).usage().await)
                };
                call.unary(small, usage).await
            }
            "/shardcache.v1.Cluster/Members" => {
                call.unary(small, async |_: MembersRequest| Ok(queries.members()))
                    .await
            }
            "/shardcache.v1.Cluster/Owners" => {
                let owners = async |request: OwnersRequest| {
                    let key = convert::key(request.key.into(), limits).map_err(ApiError::from)?;
                    let owners = queries.owners(&key);
                    Ok(owners.ok_or(ApiError::from(Unavailable::Joining))?)
                };
                call.unary(key, owners).await
            }
            "/shardcache.v1.Admin/SafeToStop" => {
                let safe_to_stop =
                    async |request: SafeToStopRequest| Ok(admin.safe_to_stop(request.nodes).await);
                call.unary(small, safe_to_stop).await
            }
            "/shardcache.v1.Admin/Drain" => {
                let drain = async |_: DrainRequest| {
                    expect_operator()?;
                    Ok(respond_stream(progress_reports(admin.drain()), sent))
                };
                return call.with_message(small, drain).await.unwrap_or_else(refuse);
            }
            "/shardcache.v1.Admin/Forget" => {
                let forget = async |request: ForgetRequest| {
                    expect_operator()?;
                    Ok(admin.forget(request).await?)
                };
                call.unary(small, forget).await
            }
            "/shardcache.v1.Admin/DiscardRing" => {
                let discard_ring = async |request: DiscardRingRequest| {
                    expect_operator()?;
                    Ok(admin.discard_ring(&request.ring).await?)
                };
                call.unary(small, discard_ring).await
            }
            "/shardcache.v1.Admin/AcceptLosses" => {
                let accept_losses = async |_: AcceptLossesRequest| {
                    expect_operator()?;
                    Ok(admin.accept_losses().await)
                };
                call.unary(small, accept_losses).await
            }
            "/shardcache.v1.Admin/ListHints" => {
                let list_hints = async |_: ListHintsRequest| Ok(admin.list_hints());
                call.unary(small, list_hints).await
            }
            "/shardcache.v1.Admin/DropHints" => {
                let drop_hints = async |request: DropHintsRequest| {
                    expect_operator()?;
                    Ok(admin.drop_hints(request.try_into()?)?)
                };
                call.unary(small, drop_hints).await
            }
            "/shardcache.v1.Admin/Reload" => {
                let reload = async |_: ReloadRequest| {
                    expect_operator()?;
                    Ok(admin.reload()?)
                };
                call.unary(small, reload).await
            }
            "/shardcache.v1.Admin/SetLogLevel" => {
                let set_log_level = async |request: SetLogLevelRequest| {
                    expect_operator()?;
                    Ok(admin.set_log_level(&request.level)?)
                };
                call.unary(small, set_log_level).await
            }
            "/shardcache.v1.Admin/Diagnostics" => {
                let diagnostics = async |request: DiagnosticsRequest| {
                    expect_operator()?;
                    let cpu_profile = Duration::from_secs(request.cpu_profile_seconds.into());
                    Ok(admin.diagnostics(cpu_profile).await)
                };
                call.unary(small, diagnostics).await
            }
            "/grpc.health.v1.Health/Check" => call.unary(small, async |it| health.check(&it)).await,
            "/grpc.health.v1.Health/Watch" => {
                let watch = async |request| Ok(respond_stream(health.clone().watch(request), sent));
                return call.with_message(small, watch).await.unwrap_or_else(refuse);
            }
            "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"
            | "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo" => match reflected {
                Some(reflected) => {
                    let responses = reflected.clone().responses(call.messages(small));
                    return respond_stream(responses, sent);
                }
                None => Err(unknown_method(path)),
            },
            _ => Err(unknown_method(path)),
        };
        respond_encoded(answer, sent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::reflection::Reflected;

    #[test]
    fn every_method_of_every_service_is_answered() {
        let here = [
            include_str!("services.rs"),
            include_str!("cache.rs"),
            include_str!("router.rs"),
        ]
        .concat();
        let reflected = Reflected::new().expect("the descriptors are compiled in");
        let methods: Vec<_> = reflected.known().methods().collect();
        assert!(methods.len() > 20, "{methods:?}");
        for path in methods {
            assert!(here.contains(&format!("\"{path}\"")), "{path}");
        }
        for service in OTHER_SERVICES {
            assert!(here.contains(&format!("\"/{service}/")), "{service}");
        }
    }
}
