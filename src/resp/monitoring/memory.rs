//! The memory of the node: the section Memory of INFO, MEMORY STATS and MEMORY DOCTOR.

use super::fields::Fields;
use crate::{
    resp::{Port, wire::reply::Reply},
    sync::lock,
    telemetry::{Snapshot, labels::Label as _},
};

/// The memory figures that all three commands use, in bytes.
struct Memory {
    /// The memory of the entries, which `server.cache.max_memory` limits.
    used: u64,
    peak: u64,
    resident: u64,
    /// All memory that the process has allocated. If the allocator has no statistics, only that of the entries.
    allocated: u64,
}

impl Memory {
    fn of(port: &Port, snapshot: &Snapshot) -> Self {
        let used = snapshot.memory_used_bytes;
        Self {
            used,
            peak: lock(&port.monitoring.samples).note_memory(used),
            resident: snapshot.process.resident_memory_bytes,
            allocated: snapshot.allocator.map_or(used, |it| it.allocated_bytes),
        }
    }

    fn percent_of_peak(&self) -> f64 {
        ratio(self.used, self.peak).unwrap_or(1.0) * 100.0
    }

    /// The ratio of resident to allocated memory, and their difference. `None` if either is unknown or 0.
    fn fragmentation(&self) -> Option<(f64, i64)> {
        let ratio = ratio(self.resident, self.allocated).filter(|it| *it > 0.0)?;
        Some((
            ratio,
            self.resident.cast_signed() - self.allocated.cast_signed(),
        ))
    }
}

fn ratio(part: u64, whole: u64) -> Option<f64> {
    (whole > 0).then(|| part as f64 / whole as f64)
}

/// A size as Redis writes it for humans, such as `1.50M`.
fn human(bytes: u64) -> String {
    match bytes.checked_ilog(1024).unwrap_or(0) {
        0 => format!("{bytes}B"),
        power => {
            let unit = char::from(b"BKMGTPE"[power as usize]);
            format!("{:.2}{unit}", bytes as f64 / 1024_u64.pow(power) as f64)
        }
    }
}

/// Writes the section Memory of INFO.
pub(super) fn info(port: &Port, snapshot: &Snapshot, fields: &mut Fields) {
    let memory = Memory::of(port, snapshot);
    for (name, bytes) in [
        ("used_memory", memory.used),
        ("used_memory_rss", memory.resident),
        ("used_memory_peak", memory.peak),
        ("maxmemory", snapshot.memory_limit_bytes),
    ] {
        fields.add(name, bytes);
        fields.add(format_args!("{name}_human"), human(bytes));
    }
    fields.add("maxmemory_policy", snapshot.eviction);
    fields.add(
        "used_memory_peak_perc",
        format_args!("{:.2}%", memory.percent_of_peak()),
    );
    fields.add("used_memory_dataset", memory.used);
    if let Some(allocator) = snapshot.allocator {
        fields.add("allocator_allocated", allocator.allocated_bytes);
        fields.add("allocator_active", allocator.active_bytes);
        fields.add("allocator_resident", allocator.resident_bytes);
        if let Some(ratio) = ratio(allocator.active_bytes, allocator.allocated_bytes) {
            fields.add("allocator_frag_ratio", format_args!("{ratio:.2}"));
            fields.add(
                "allocator_frag_bytes",
                allocator
                    .active_bytes
                    .saturating_sub(allocator.allocated_bytes),
            );
        }
    }
    if let Some((ratio, bytes)) = memory.fragmentation() {
        fields.add("mem_fragmentation_ratio", format_args!("{ratio:.2}"));
        fields.add("mem_fragmentation_bytes", bytes);
    }
    for (part, bytes) in port.guard.metrics.buffer_bytes.each() {
        fields.add(format_args!("mem_{}", part.as_str()), bytes.get());
    }
    fields.add("maxmemory_effective", snapshot.memory_limit_effective_bytes);
    fields.add("mem_clients_normal", client_bytes(port));
    fields.add_all(
        0,
        "mem_clients_slaves mem_replication_backlog mem_aof_buffer active_defrag_running",
    );
}

/// Memory for the replies and pushes that wait for clients that read slowly.
fn client_bytes(port: &Port) -> i64 {
    let metrics = &port.guard.metrics;
    metrics.unread_bytes.get() + metrics.push_backlog_bytes.get()
}

/// The reply to MEMORY STATS.
pub(in crate::resp) fn stats(port: &Port) -> Reply {
    let snapshot = port.guard.queries.snapshot();
    let memory = Memory::of(port, &snapshot);
    let mut fields = vec![
        ("peak.allocated", Reply::count(memory.peak)),
        ("total.allocated", Reply::count(memory.used)),
        ("replication.backlog", Reply::Integer(0)),
        ("clients.slaves", Reply::Integer(0)),
        ("clients.normal", Reply::Integer(client_bytes(port))),
        ("aof.buffer", Reply::Integer(0)),
        ("keys.count", Reply::count(snapshot.entries)),
        (
            "keys.bytes-per-key",
            Reply::count(memory.used.checked_div(snapshot.entries).unwrap_or(0)),
        ),
        ("dataset.bytes", Reply::count(memory.used)),
        ("peak.percentage", Reply::Double(memory.percent_of_peak())),
    ];
    if let Some(allocator) = snapshot.allocator {
        fields.extend([
            (
                "allocator.allocated",
                Reply::count(allocator.allocated_bytes),
            ),
            ("allocator.active", Reply::count(allocator.active_bytes)),
            ("allocator.resident", Reply::count(allocator.resident_bytes)),
        ]);
    }
    if let Some((ratio, bytes)) = memory.fragmentation() {
        fields.extend([
            ("fragmentation", Reply::Double(ratio)),
            ("fragmentation.bytes", Reply::Integer(bytes)),
        ]);
    }
    Reply::Map(
        fields
            .into_iter()
            .map(|(name, value)| (Reply::text(name), value))
            .collect(),
    )
}

/// The reply to MEMORY DOCTOR.
pub(in crate::resp) fn doctor(port: &Port) -> Reply {
    let snapshot = port.guard.queries.snapshot();
    let memory = Memory::of(port, &snapshot);
    let [used, limit, peak, resident] = [
        memory.used,
        snapshot.memory_limit_bytes,
        memory.peak,
        memory.resident,
    ]
    .map(human);
    let mut text = format!(
        "The entries of this node use {used} of {limit} (server.cache.max_memory). Their peak was {peak}.\n\
         The resident memory of the process is {resident}.\n"
    );
    if snapshot.memory_limit_effective_bytes < snapshot.memory_limit_bytes {
        let effective = human(snapshot.memory_limit_effective_bytes);
        text += &format!(
            "The node has lowered the limit to {effective}, because its resident memory is too high.\n"
        );
    }
    if snapshot.evictions_memory > 0 {
        text += &format!(
            "Entries evicted for lack of memory: {}.\n",
            snapshot.evictions_memory
        );
    }
    let rejected = port.guard.metrics.writes_out_of_memory.get();
    if rejected > 0 {
        text +=
            &format!("Writes rejected for lack of memory (server.cache.eviction): {rejected}.\n");
    }
    Reply::Text(text.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_the_units_of_redis() {
        let sizes = [0, 1023, 1024, 3 << 19, 5 << 30, u64::MAX].map(human);
        assert_eq!(sizes, ["0B", "1023B", "1.00K", "1.50M", "5.00G", "16.00E"]);
    }
}
