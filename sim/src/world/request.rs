//! Requests of clients outside the hosts.

use std::time::Duration;

use tokio::sync::oneshot;

use super::{HostId, World};

/// Runs a client's request on a host. The client disconnects after `patience`. An error says why there is no reply.
pub(crate) async fn run<T: Send + 'static>(
    world: &World,
    host: HostId,
    patience: Duration,
    request: impl Future<Output = T> + Send + 'static,
) -> Result<T, &'static str> {
    let (mut reply, replied) = oneshot::channel();
    let task = async move {
        let result = tokio::select! {
            biased;
            result = request => result,
            // The client has disconnected.
            () = reply.closed() => return,
        };
        drop(reply.send(result));
    };
    world.spawn(host, task);
    tokio::select! {
        biased;
        replied = replied => replied.map_err(|_| "the node stopped"),
        () = world.sleep(patience) => Err("the client timed out"),
    }
}
