//! Tasks that run outside the nodes, such as clients.

use std::time::Duration;

use tokio::sync::oneshot;

use crate::{
    cluster::Cluster,
    world::{HostId, World},
};

/// Starts a task. The receiver completes when the task ends.
pub(crate) fn begin(
    cluster: &Cluster,
    task: impl Future<Output = ()> + Send + 'static,
) -> oneshot::Receiver<()> {
    let (ended, end) = oneshot::channel();
    let task = async move {
        task.await;
        drop(ended);
    };
    cluster.world().spawn(cluster.outside(), task);
    end
}

/// Runs a client's request on a host. The client disconnects after `patience`. An error says why there is no reply.
pub(crate) async fn request<T: Send + 'static>(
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
