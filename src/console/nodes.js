// The view of nodes, and the drain of a node.

import { call, session } from './api.js';
import { button, card, confirmed, element, muted, notify, table } from './dom.js';
import * as format from './format.js';
import { cluster } from './history.js';

const historyOf = (name) => cluster.latest.nodes.find(({ node }) => node === name);

export function stateOf({ member, report }) {
  if (!report) return element('span', { class: 'critical' }, '✕ unreachable');
  const [problem] = report.problems;
  if (problem) return element('span', { class: 'critical' }, `● up, ${problem.kind.replaceAll('_', ' ')}`);
  if (report.slow) return element('span', { class: 'warning' }, '● up, slow');
  // All nodes are degraded while one is unreachable, although nothing is wrong with them.
  const isOk = report.status === 'ok' || (report.status === 'degraded' && cluster.latest.status.nodes.some((it) => !it.report));
  return [
    element('span', { class: isOk ? 'ok' : 'warning' }, isOk ? '● up' : `● up, ${report.status}`),
    !historyOf(member.name) && element('span', { class: 'muted' }, ' no history'),
  ];
}

function link({ peer, state, round_trip_micros }) {
  const text = state === 'up' && round_trip_micros > 0 ? format.micros(round_trip_micros) : state;
  return element('div', { class: state !== 'up' && 'critical' }, `${peer}: ${text}`);
}

function row(node) {
  const { member, report } = node;
  const history = report && historyOf(member.name);
  const line = (...children) => element('div', {}, children);
  const of = (source, text) => (source ? line(text(source)) : '–');
  const place = [member.grpc_address, member.zone, member.replica_set && `set ${member.replica_set}`];
  return [
    [line(element('b', {}, member.name)), muted(place.filter(Boolean).join(', '))],
    [line(stateOf(node)), muted(report?.reason ?? node.error)],
    of(report, (it) => it.version),
    of(report, (it) => format.duration(it.uptime_seconds)),
    of(report, (it) => format.percent(it.owned_ratio)),
    of(report, (it) => [
      `${format.size(it.memory_bytes)} of ${format.size(it.memory_limit_bytes)}`,
      muted(`${format.count(it.entries)} entries`),
    ]),
    of(report, (it) => format.count(it.hints_pending)),
    history?.links.map(link) ?? '–',
    of(history, (it) => `${it.clock_offset_millis > 0 ? '+' : ''}${it.clock_offset_millis} ms`),
    button('Drain', 'drain', member.name, {
      class: 'danger',
      'aria-label': `Drain ${member.name}`,
      disabled: (session.drain_denied !== null || !report || report.status === 'draining') && '',
    }),
  ];
}

export function nodesView() {
  const { nodes, replication_factor: replicas, read_quorum: reads, write_quorum: writes } = cluster.latest.status;
  const titles = [
    'Node', 'State', 'Version', 'Uptime', 'Share of the ring', 'Memory', 'Pending hints', 'Links', 'Clock offset', 'Action',
  ];
  return card('Nodes',
    table(titles, nodes.map(row)),
    ...[...cluster.latest.status.notes, ...cluster.latest.status.placement_warnings]
      .map((text) => element('p', { class: 'warning' }, text)),
    muted(`Each key has up to ${replicas} replicas. Reads need ${reads}, and writes ${writes}.`),
    session.drain_denied && muted(`You cannot drain nodes: ${session.drain_denied}.`));
}

export async function drain(name) {
  const { status, summary } = cluster.latest;
  const remaining = status.nodes.filter(({ member, report }) => report && member.name !== name).length;
  const replicas = Math.min(remaining, status.replication_factor);
  const effects = [
    `${name} stops serving requests. Its clients must connect to another node.`,
    remaining > 0
      ? `It hands its data to the other nodes, leaves the ring, and exits. Each key then has ${format.counted(replicas, 'replica')}.`
      : 'It is the last reachable node. All its data is lost.',
    'If it has a data directory, it empties it.',
    'The console cannot start it again. A supervisor such as Kubernetes may do so.',
    name === status.asked && 'It serves this page, which then loses its connection.',
    summary.severity !== 'ok' && `The cluster is not healthy now: ${summary.state}. A drain can lose data.`,
  ];
  if (!(await confirmed(`Drain ${name}?`, effects, `Drain ${name}`))) return;
  await call('POST', 'console/drain', { node: name });
  notify(`${name} is draining.`);
}

/**
 * The address of a node's console, if the browser can reach it. The page may not probe other hosts, so this is inferred: the
 * browser reaches the serving node at its advertised port, and either under its advertised host or on the same host.
 */
export function consoleAddress(member) {
  const parse = (address) => /^([\w.-]+|\[[\da-f:.]+\]):(\d+)$/i.exec(address ?? '') ?? [];
  const [, ownHost, ownPort] = parse(cluster.ownAddress);
  const [, host, port] = parse(member.http_address);
  if (!host || ownPort !== location.port || location.pathname !== '/') return null;
  if (host !== ownHost && location.hostname !== ownHost) return null;
  return `${location.protocol}//${host === ownHost ? location.hostname : host}:${port}/${location.hash}`;
}
