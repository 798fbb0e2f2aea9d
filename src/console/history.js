// What the page knows of the cluster: its last status, and the samples and events that have arrived.

import { call } from './api.js';
import { parameter } from './route.js';

export const RANGES = [60, 300, 900];
/** Samples of one hour, so that a paused view keeps its data for a while. */
const SAMPLES_MAX = 3600;
const EVENTS_MAX = 1000;
const SAME_EVENT_MILLIS = 2000;
/** Charts end this many seconds before the last collection, because some nodes had not taken later samples yet. */
const LAG_SECONDS = 1;
const COUNTERS = ['requests', 'failed', 'rejected', 'hits', 'misses', 'local_reads', 'nonlocal_reads', 'evictions'];

/**
 * `latest` is the last response. `samples` maps each node to its samples by second. `events` are oldest first. `ownAddress`
 * is the HTTP address of the serving node, which its last response before a graceful shutdown does not list.
 */
export const cluster = { latest: null, samples: new Map(), events: [], ownAddress: null };

export async function refresh() {
  const latest = await call('GET', 'history', { from: cluster.latest?.until_millis ?? 0 });
  const previous = cluster.samples;
  cluster.samples = new Map(latest.nodes.map(({ node }) => [node, previous.get(node) ?? new Map()]));
  // A member that has left still counts in the totals of the time in which it ran.
  for (const [node, samples] of previous) {
    const isRecent = [...samples.keys()].some((second) => second > latest.until_millis / 1000 - RANGES.at(-1));
    if (isRecent) cluster.samples.set(node, samples);
  }
  for (const { node, samples } of latest.nodes) {
    const kept = cluster.samples.get(node);
    for (const sample of samples) kept.set(Math.round(sample.at_millis / 1000), sample);
    while (kept.size > SAMPLES_MAX) kept.delete(kept.keys().next().value);
  }
  // A node that has restarted, or has not been asked for a minute, sends all events again, maybe of other observers.
  const isKnown = (event) => cluster.events.some((it) => it.kind === event.kind && it.node === event.node
    && Math.abs(it.at_millis - event.at_millis) <= (it.observer === event.observer ? 0 : SAME_EVENT_MILLIS));
  const events = [...cluster.events, ...latest.events.filter((event) => !isKnown(event))];
  cluster.events = events.sort((a, b) => a.at_millis - b.at_millis).slice(-EVENTS_MAX);
  cluster.latest = latest;
  const own = latest.status.nodes.find(({ member }) => member.name === latest.status.asked);
  cluster.ownAddress = own?.member.http_address ?? cluster.ownAddress;
}

export function forget() {
  Object.assign(cluster, { latest: null, samples: new Map(), events: [] });
}

/** The time range of the address, in seconds since the Unix epoch. */
export function timeRange() {
  const length = RANGES.find((range) => range === Number(parameter('range'))) ?? RANGES[1];
  const live = Math.floor(cluster.latest.until_millis / 1000) - LAG_SECONDS;
  const asked = Math.floor(Number(parameter('until')));
  const to = asked > 0 && asked < live ? asked : live;
  return { from: to - length, to, length };
}

/** The rates of these nodes together in one second, or null if none has a sample. */
export function total(nodes, second) {
  const samples = nodes.map((node) => cluster.samples.get(node)?.get(second)).filter(Boolean);
  if (samples.length === 0) return null;
  const sum = (of) => samples.reduce((all, sample) => all + of(sample), 0);
  const rates = COUNTERS.map((name) => [name, sum((it) => (1000 * it[name]) / Math.max(1, it.duration_millis))]);
  return {
    ...Object.fromEntries(rates),
    memory: sum((it) => it.memory_bytes),
    latencies: samples[0].latency_counts.map((_, bucket) => sum((it) => it.latency_counts[bucket])),
  };
}

/** In microseconds. Interpolates within a bucket, as `histogram_quantile` of Prometheus does. Null without requests. */
export function quantile(counts, share) {
  let rank = share * counts.reduce((all, count) => all + count, 0);
  if (rank === 0) return null;
  let lower = 0;
  for (const [bucket, upper] of cluster.latest.latency_bounds_seconds.entries()) {
    if (rank <= counts[bucket]) return 1e6 * (lower + ((upper - lower) * rank) / counts[bucket]);
    [rank, lower] = [rank - counts[bucket], upper];
  }
  return 1e6 * lower;
}
