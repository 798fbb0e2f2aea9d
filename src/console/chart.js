// Line charts over the time range of the address, with a mark for each event, and their controls.

import { button, card, element, muted } from './dom.js';
import * as format from './format.js';
import { RANGES, cluster, quantile, timeRange, total } from './history.js';
import { parameter } from './route.js';

const COLORS = 6;
const HEIGHT = 100;
const SEVERITIES = {
  unreachable: 'critical', down: 'critical', slots_lost: 'critical', log_failed: 'critical', disk_stalled: 'critical',
  suspected: 'warning', rejecting: 'warning', clock_offset: 'warning', certificate_expiry: 'warning',
  joined: 'ok', up: 'ok', resolved: 'ok',
};

/** Each chart has its lines: a name, and a function from the rates of one second to a value or null. */
export const CHARTS = [
  { title: 'Requests', unit: format.rate, lines: [['all', (it) => it.requests], ['failed', (it) => it.failed]] },
  {
    title: 'Hit ratio', unit: format.percent, top: 1,
    lines: [['hits', (it) => (it.hits + it.misses > 0 ? it.hits / (it.hits + it.misses) : null)]],
  },
  {
    title: 'Latency', unit: format.micros,
    lines: [['p99', (it) => quantile(it.latencies, 0.99)], ['p50', (it) => quantile(it.latencies, 0.5)]],
  },
  { title: 'Memory of all replicas', unit: format.size, lines: [['used', (it) => it.memory]] },
  { title: 'Evictions', unit: format.rate, lines: [['evicted', (it) => it.evictions]] },
  { title: 'Rejected requests', unit: format.rate, lines: [['rejected', (it) => it.rejected]] },
  {
    title: 'Local reads', unit: format.percent, top: 1,
    lines: [['local', (it) => (it.local_reads + it.nonlocal_reads > 0 ? it.local_reads / (it.local_reads + it.nonlocal_reads) : null)]],
  },
];

/** Where the pointer is in a chart, from 0 to 1. The legends show the values at that time. Null: the last values. */
let pointer = null;

/** Returns whether the charts must be drawn again. */
export function point(event) {
  const box = event.target.closest('svg.chart')?.getBoundingClientRect();
  const before = pointer;
  pointer = box ? Math.min(1, Math.max(0, (event.clientX - box.left) / box.width)) : null;
  return pointer !== before;
}

export const severity = (event) => SEVERITIES[event.kind] ?? 'muted';

export function eventsInRange() {
  const { from, to } = timeRange();
  const end = parameter('until') ? 1000 * to : Infinity;
  return cluster.events.filter((event) => event.at_millis >= 1000 * from && event.at_millis <= end);
}

export function controls() {
  const pressed = (isPressed) => ({ 'aria-pressed': String(isPressed) });
  const { length, to } = timeRange();
  const scope = parameter('scope') ?? '';
  const scopes = [['', 'Cluster'], ['each', 'Each node'], ...[...cluster.samples.keys()].map((it) => [`node:${it}`, it])];
  const options = scopes.map(([value, label]) => element('option', { value, selected: value === scope && '' }, label));
  return element('div', { class: 'fields controls' },
    element('select', { id: 'scope', 'aria-label': 'Nodes in the charts' }, options),
    RANGES.map((range) => button(`${range / 60} min`, 'range', range, pressed(range === length))),
    button('Pause', 'pause', to, pressed(parameter('until') !== null)),
    muted('Vertical lines mark events. Totals leave out unreachable nodes.'));
}

/** The groups of nodes that the address selects, each with its name. */
function groups() {
  const [scope, all] = [parameter('scope'), [...cluster.samples.keys()]];
  if (scope === 'each') return all.map((node) => [node, [node]]);
  return [['', scope?.startsWith('node:') ? [scope.slice('node:'.length)] : all]];
}

export function charts(definitions) {
  const range = timeRange();
  const seconds = Array.from({ length: range.length + 1 }, (_, index) => range.from + index);
  const totals = groups().map(([name, nodes]) => [name, seconds.map((second) => total(nodes, second))]);
  return element('div', { class: 'columns' }, definitions.map((definition) => chart(definition, totals, range)));
}

function chart({ title, unit, lines, top }, totals, { from, to, length }) {
  const series = totals.flatMap(([group, rates], groupIndex) => lines.map(([name, valueOf], lineIndex) => ({
    name: group && lines.length === 1 ? group : `${group} ${name}`.trim(),
    style: group ? `c${groupIndex % COLORS}${lineIndex ? ' dashed' : ''}` : `c${lineIndex}`,
    values: rates.map((it) => it && valueOf(it)),
  })));
  const highest = top ?? roundUp(Math.max(0, ...series.map(({ values }) => Math.max(...values))), unit === format.size ? 1024 : 1000);
  const shown = Math.round((pointer ?? 1) * length);
  const legend = series.map(({ name, style, values }) =>
    element('span', { class: style }, `${name} `, element('b', {}, values[shown] === null ? '–' : unit(values[shown]))));
  const mark = (x, style, text) =>
    element('line', { x1: x, x2: x, y1: 0, y2: HEIGHT, class: style }, element('title', {}, text));
  const marks = eventsInRange().map((event) =>
    mark(Math.min(length, event.at_millis / 1000 - from), severity(event), `${format.time(event.at_millis)} ${event.text}`));
  const attributes = {
    class: 'chart', viewBox: `0 0 ${length} ${HEIGHT}`, preserveAspectRatio: 'none', role: 'img', 'aria-label': title,
  };
  const ticks = (style, shares, label) =>
    element('div', { class: `ticks ${style} muted` }, shares.map((share) => element('span', {}, label(share))));
  return card(title,
    element('div', { class: 'legend' }, legend, pointer !== null && element('span', { class: 'muted' }, format.time(1000 * (from + shown)))),
    element('div', { class: 'plot' },
      ticks('values', [1, 0.5, 0], (share) => unit(share * highest)),
      element('svg', attributes,
        [0, HEIGHT / 2, HEIGHT].map((y) => element('path', { class: 'grid', d: `M0,${y}H${length}` })),
        series.map(({ style, values }) => element('path', { class: style, d: path(values, highest) })).reverse(),
        marks,
        pointer !== null && mark(shown, '', '')),
      ticks('times', [0, 0.5, 1], (share) => format.time(1000 * Math.round(from + share * (to - from))))));
}

/** The next round number whose half is round too. `step` is the factor from one unit to the next. */
function roundUp(value, step) {
  const unit = step ** Math.max(0, Math.floor(Math.log(Math.max(1, value)) / Math.log(step)));
  return unit * ([2, 4, 6, 10, 20, 40, 60, 100, 200, 400, 600].find((it) => it * unit >= value) ?? step);
}

/** A missing value interrupts the line. */
function path(values, highest) {
  return values.map((value, x) => {
    if (value === null) return '';
    const position = `${x},${(HEIGHT * (1 - value / highest)).toFixed(1)}`;
    return x > 0 && values[x - 1] !== null ? `L${position}` : `M${position}h0`;
  }).join('');
}
