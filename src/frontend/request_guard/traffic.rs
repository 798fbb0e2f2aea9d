//! Reports sampled gRPC and HTTP requests to `usage::traffic`. Only their keys and values count.

use std::net::{IpAddr, SocketAddr};

use super::RequestGuard;
use crate::{
    coordinator::{Command, CommandResult, Request},
    key::Key,
    security::Access,
    telemetry::Api,
    update::Change,
    usage::{
        amounts::Amounts,
        traffic::{ClientName, Sampler},
    },
};

/// The connection from which requests come.
pub(crate) struct Origin {
    api: Api,
    address: Option<IpAddr>,
    requests: Sampler,
    responses: Sampler,
}

impl Origin {
    pub(crate) fn new(api: Api, address: Option<SocketAddr>) -> Self {
        Self {
            api,
            address: address.map(|it| it.ip()),
            requests: Sampler::default(),
            responses: Sampler::default(),
        }
    }
}

impl RequestGuard {
    #[inline]
    pub(crate) fn note_request(&self, origin: &Origin, access: &Access, request: &Request) {
        let value_bytes = match &request.command {
            Command::Set { value, .. } => value.size(),
            Command::Update { what, .. } => match &what.1 {
                Change::Set(value) | Change::Append(value) => value.size(),
                _ => 0,
            },
            Command::Get | Command::Evaluate(_) | Command::Exists | Command::Delete => 0,
        };
        self.note_received(origin, access, &request.key, value_bytes);
    }

    #[inline]
    pub(crate) fn note_received(
        &self,
        origin: &Origin,
        access: &Access,
        key: &Key,
        value_bytes: usize,
    ) {
        let bytes = key.bytes().len() + value_bytes;
        if origin.requests.is_due(bytes) {
            self.sample(origin, access, &origin.requests, key, |weight| {
                Amounts::of_sample(weight, bytes, 0)
            });
        }
    }

    #[inline]
    pub(crate) fn note_response(
        &self,
        origin: &Origin,
        access: &Access,
        key: &Key,
        done: &CommandResult,
    ) {
        self.note_sent(
            origin,
            access,
            key,
            done.hit.as_ref().map_or(0, |it| it.value.size()),
        );
    }

    #[inline]
    pub(crate) fn note_sent(
        &self,
        origin: &Origin,
        access: &Access,
        key: &Key,
        value_bytes: usize,
    ) {
        if origin.responses.is_due(value_bytes) {
            let amounts = |weight| Amounts {
                sent_bytes: weight as f64,
                ..Amounts::default()
            };
            self.sample(origin, access, &origin.responses, key, amounts);
        }
    }

    #[cold]
    fn sample(
        &self,
        origin: &Origin,
        access: &Access,
        sampler: &Sampler,
        key: &Key,
        amounts: impl FnOnce(u64) -> Amounts,
    ) {
        if let Some(weight) = sampler.take_sample(&self.traffic) {
            let client = ClientName {
                api: origin.api,
                address: origin.address,
                name: "",
                user: access.user_name(),
            };
            self.traffic.add(Some(key.bytes()), client, amounts(weight));
        }
    }
}
