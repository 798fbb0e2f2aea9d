//! Requests to a node whose CPU usage is above its threshold.

use std::{net::SocketAddr, time::Instant};

use shard_cache_client::{CallOptions, Client, ClientError, Ttl, Value};

use super::{PATIENCE, callers::PUSHBACK, http};

/// Number of requests by result. Index 0 counts reads, and index 1 writes.
#[derive(Default, Debug)]
pub(crate) struct Tally {
    pub(crate) ok: [u32; 2],
    pub(crate) shed: [u32; 2],
}

impl Tally {
    /// Sends a read and a write.
    pub(crate) async fn ask(&mut self, client: &Client) -> Result<(), String> {
        let call = CallOptions::default();
        let value = Value::from("value");
        let outcomes = [
            client.get("key", &call).await.map(|_| ()),
            client
                .set("key", value, Ttl::Default, &call)
                .await
                .map(|_| ()),
        ];
        for (kind, outcome) in outcomes.into_iter().enumerate() {
            match outcome {
                Ok(()) => self.ok[kind] += 1,
                Err(ClientError::Shed {
                    message,
                    retry_after,
                }) => {
                    self.shed[kind] += 1;
                    assert!(
                        retry_after.is_some_and(|pause| PUSHBACK.contains(&pause)),
                        "{retry_after:?}"
                    );
                    assert!(
                        message.contains("CPU utilisation") && message.contains("90 %"),
                        "{message}"
                    );
                }
                Err(error) => return Err(error.to_string()),
            }
        }
        Ok(())
    }

    /// Sends requests until both reads and writes are shed.
    pub(crate) async fn until_shed(&mut self, client: &Client) {
        let end = Instant::now() + PATIENCE;
        while self.shed.iter().any(|shed| *shed <= 5) {
            self.ask(client).await.expect("served or shed");
            assert!(Instant::now() < end, "{self:?}");
        }
    }
}

/// How strongly the node sheds load because of its CPU usage, from 0 (not at all) to 1.
pub(crate) async fn pressure(address: SocketAddr) -> Result<f64, String> {
    let response = http::get(address, "/metrics?format=json").await?.json();
    response["shardcache_cpu_shed_pressure_ratio"][0]["value"]
        .as_f64()
        .ok_or_else(|| "no pressure".to_owned())
}
