//! Combines the reports of the nodes into that of the cluster.

use std::{cmp::Reverse, collections::BTreeMap};

use shard_cache_proto::cluster::{KeyGroup, Traffic, UsageResponse};

use super::CLUSTER_ROWS;

/// `answers` has the name of each member, with its report or the reason why there is none.
pub(crate) fn merge(answers: Vec<(String, Result<UsageResponse, String>)>) -> UsageResponse {
    let mut all = UsageResponse::default();
    for (node, answer) in answers {
        match answer {
            Err(error) => all.errors.push(format!("{node}: {error}")),
            Ok(report) => {
                all.nodes.push(node);
                all.copies += report.copies;
                all.is_sampled |= report.is_sampled;
                all.databases.extend(report.databases);
                all.prefixes.extend(report.prefixes);
                all.largest_keys.extend(report.largest_keys);
                all.busiest_keys.extend(report.busiest_keys);
                all.clients.extend(report.clients);
                all.users.extend(report.users);
            }
        }
    }
    let copies = all.copies.max(f64::MIN_POSITIVE);
    let one_copy = |amounts: &[u64]| (amounts.iter().sum::<u64>() as f64 / copies).round() as u64;
    UsageResponse {
        databases: merge_groups(all.databases, one_copy),
        prefixes: merge_groups(all.prefixes, one_copy),
        largest_keys: merge_groups(all.largest_keys, |it| it.iter().copied().max().unwrap_or(0)),
        busiest_keys: merge_traffic(all.busiest_keys),
        clients: merge_traffic(all.clients),
        users: merge_traffic(all.users),
        ..all
    }
}

fn merge_groups(rows: Vec<KeyGroup>, combine: impl Fn(&[u64]) -> u64) -> Vec<KeyGroup> {
    let mut groups = BTreeMap::<_, (Vec<u64>, Vec<u64>)>::new();
    for row in rows {
        groups
            .entry((row.database, row.name))
            .or_default()
            .extend([(row.keys, row.memory_bytes)]);
    }
    let mut rows =
        Vec::from_iter(
            groups
                .into_iter()
                .map(|((database, name), (keys, bytes))| KeyGroup {
                    database,
                    name,
                    keys: combine(&keys),
                    memory_bytes: combine(&bytes),
                }),
        );
    rows.sort_by_key(|it| Reverse(it.memory_bytes));
    rows.truncate(CLUSTER_ROWS);
    rows
}

fn merge_traffic(rows: Vec<Traffic>) -> Vec<Traffic> {
    let mut sums = BTreeMap::<_, Traffic>::new();
    for row in rows {
        let id = (
            row.database,
            row.key.clone(),
            [&row.api, &row.address, &row.name, &row.user].map(String::clone),
        );
        let add = |sum: &mut Traffic| {
            sum.requests_per_second += row.requests_per_second;
            sum.received_bytes_per_second += row.received_bytes_per_second;
            sum.sent_bytes_per_second += row.sent_bytes_per_second;
        };
        sums.entry(id).and_modify(add).or_insert(row);
    }
    let (mut rows, bytes) = (Vec::from_iter(sums.into_values()), |it: &Traffic| {
        it.received_bytes_per_second + it.sent_bytes_per_second
    });
    rows.sort_by(|one, other| bytes(other).total_cmp(&bytes(one)));
    rows.truncate(CLUSTER_ROWS);
    rows
}
