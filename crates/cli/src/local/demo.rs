//! `shard-cache local demo`: writes a key through the first node, and reads it through the last. It is the final step
//! of `make run-local`.

use std::{env, time::Duration};

use shard_cache_client::{CallOptions, Ttl, Value};

use super::cluster::{LocalCluster, LocalNode};
use crate::{
    connection::block_on,
    exit::{Exit, Failure},
    output,
};

/// Timeout of each request.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
const KEY: &str = "greeting";

pub(super) fn run(cluster: &LocalCluster) -> Result<Exit, Failure> {
    let (Some(first), Some(last)) = (cluster.nodes.first(), cluster.nodes.last()) else {
        return Err(Failure::failed("the local cluster has no nodes"));
    };
    let greeting = format!("hello from {}", first.name);
    let (stored, read) = block_on(async {
        let call = CallOptions::default();
        let value = Value::from(greeting.as_str());
        let written = first
            .connect(STEP_TIMEOUT)
            .await?
            .set(KEY, value, Ttl::Default, &call)
            .await?;
        Ok((
            written.stored,
            last.connect(STEP_TIMEOUT).await?.get(KEY, &call).await?,
        ))
    })?;
    output::write_line(&format!(
        "set {KEY} = \"{greeting}\" on {} ({}): stored on {stored} nodes",
        first.name,
        first.endpoint()
    ))?;
    let value = read.hit.map(|hit| hit.value);
    let shown = value.as_ref().map_or_else(
        || "(absent)".to_owned(),
        |value| format!("\"{}\"", output::printable_bytes(value.as_bytes())),
    );
    output::write_line(&format!(
        "get {KEY} = {shown} on {} ({})",
        last.name,
        last.endpoint()
    ))?;
    if value != Some(Value::from(greeting)) {
        return Err(Failure::failed(
            "the read returned a different value than was written",
        ));
    }
    output::write_line(&next_steps(first, last))?;
    Ok(Exit::Ok)
}

fn next_steps(first: &LocalNode, last: &LocalNode) -> String {
    // The suggested commands name the program as the user called it, because it may be in the current directory or in
    // the `PATH`.
    let program = env::args_os().next().unwrap_or_default();
    let program = program.to_string_lossy();
    format!(
        "
The cluster is running. Try:
  {program} get {KEY} --endpoint {last}
  {program} cluster status --endpoint {first}
  grpcurl -plaintext -d '{{\"key\": \"{KEY}\"}}' {last} cache.CacheService/Get
  curl http://localhost:{http}/health
  {program} local kill 2      (then get the key again, and run: {program} local start 2)
  {program} local down",
        last = last.endpoint(),
        first = first.endpoint(),
        http = first.ports.http,
    )
}
