//! Tasks that run outside the nodes, such as clients.

use tokio::sync::oneshot;

use crate::cluster::Cluster;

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
