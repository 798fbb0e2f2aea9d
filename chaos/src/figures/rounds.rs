//! Measures how long nodes take to detect a crash and the end of a partition.

use std::time::Duration;

use futures_util::future::join_all;
use shard_cache_client::{Client, ClientOptions};
use shard_cache_launcher::until;
use tokio::time::{Instant, sleep};

use super::{FigureArguments, start, table::missing_row, times_row};
use crate::nodes::{Nodes, name, network::Namespaces};

/// Pause between two polls of a node's members.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum time from a crash until all other nodes report the member as down. Then the measurement fails.
const NOTICE_TIME: Duration = Duration::from_secs(30);
/// Maximum time from the start of a partition until each side has its own ring.
const PARTED_TIME: Duration = Duration::from_secs(40);
/// Maximum time from the end of a partition until all nodes agree on members and ring.
const HEAL_TIME: Duration = Duration::from_secs(60);
/// `cluster.ring_down_grace` in seconds: how long a member that is down stays in the ring. Shorter than the default, so
/// that each side of a partition soon has its own ring.
const GRACE_SECONDS: u32 = 5;

/// Time from `kill -9` until every other node reports the member as down.
pub(super) async fn detection(arguments: &FigureArguments) -> anyhow::Result<Vec<String>> {
    let mut nodes = start(arguments, "detection", 5, 5, None, None).await?;
    let mut times = Vec::new();
    for run in 0..usize::from(arguments.runs) {
        let index = run % 5;
        nodes.safe_to_stop(index, arguments.settle).await?;
        let clients = clients(&nodes, index).await?;
        let begun = Instant::now();
        nodes.node_mut(index).kill9();
        let lost = name(index);
        let noticed = clients.iter().map(|client| notices(client, &lost));
        for noticed in join_all(noticed).await {
            noticed?;
        }
        times.push(begun.elapsed());
        eprintln!("detection {}: {:.2?}", run + 1, begun.elapsed());
        nodes.node_mut(index).spawn()?;
        nodes.ready(index, arguments.settle).await?;
        nodes.at_rest(arguments.settle).await?;
    }
    let label = "kill -9 of one of 5 nodes: until all others list it as down";
    Ok(vec![times_row(label, &times)])
}

async fn clients(nodes: &Nodes, excluded: usize) -> anyhow::Result<Vec<Client>> {
    let others = nodes
        .running()
        .into_iter()
        .filter(|index| *index != excluded);
    let mut clients = Vec::new();
    for index in others {
        let address = nodes.node(index).addresses.grpc.to_string();
        clients.push(Client::connect(&address, ClientOptions::default()).await?);
    }
    Ok(clients)
}

async fn notices(client: &Client, lost: &str) -> anyhow::Result<()> {
    let what = format!("{} does not see that {lost} is down", client.endpoint());
    let until = Instant::now() + NOTICE_TIME;
    loop {
        let members = client.cluster_members().await;
        let is_down = members.is_ok_and(|response| {
            let mut lives = response.members.iter().filter(|member| member.name == lost);
            lives.all(|member| member.liveness == "down")
        });
        if is_down {
            return Ok(());
        }
        anyhow::ensure!(Instant::now() < until, "{what} within {NOTICE_TIME:?}");
        sleep(SAMPLE_INTERVAL).await;
    }
}

/// Time from the end of a partition until all nodes see each other alive, until they use the same ring, and until all
/// slots have settled.
pub(super) async fn heal(arguments: &FigureArguments) -> anyhow::Result<Vec<String>> {
    let labels = [
        format!(
            "end of a partition of 2 and 3 nodes, each side with its own ring (ring_down_grace {GRACE_SECONDS} s): \
             until all nodes see each other alive"
        ),
        "same partition: until all nodes use the same ring".to_owned(),
        "same partition: until all slots have settled".to_owned(),
    ];
    if let Some(why) = Namespaces::missing() {
        return Ok(labels.iter().map(|it| missing_row(it, &why)).collect());
    }
    let namespaces = Some(Namespaces::new(5)?);
    let special = Some(("cluster.ring_down_grace", format!("{GRACE_SECONDS}s")));
    let nodes = start(arguments, "heal", 5, 5, special, namespaces).await?;
    let mut times: [Vec<Duration>; 3] = Default::default();
    for run in 0..usize::from(arguments.runs) {
        nodes.network()?.cut(&[vec![0, 1], vec![2, 3, 4]])?;
        until("each side has its own ring", PARTED_TIME, async || {
            let samples = nodes.samples().await;
            let samples = samples.map_err(|error| format!("{error:#}"))?;
            let ring = |index: usize| &samples[index].health.ring_hash;
            let alone = samples.iter().all(|sample| sample.health.members_alive < 4);
            if alone && ring(0) != ring(2) && ring(0) == ring(1) && ring(2) == ring(4) {
                Ok(())
            } else {
                Err(format!("rings {} and {}", ring(0), ring(2)))
            }
        })
        .await?;
        let healed = Instant::now();
        nodes.network()?.heal()?;
        let agreement = nodes.agreement(healed, HEAL_TIME).await?;
        let settled = nodes.at_rest(arguments.settle).await? - healed;
        eprintln!("heal {}: {agreement:.2?}, settled {settled:.2?}", run + 1);
        for (times, time) in times
            .iter_mut()
            .zip([agreement.members, agreement.ring, settled])
        {
            times.push(time);
        }
    }
    let rows = labels.iter().zip(&times);
    Ok(rows.map(|(label, times)| times_row(label, times)).collect())
}
