// The view of usage: which keys and clients use the memory and the network.

import { call, session } from './api.js';
import { card, element, muted, table } from './dom.js';
import * as format from './format.js';
import { address } from './route.js';

/** Each refresh makes all nodes sample their keys. */
const REFRESH_MILLIS = 5000;

let usage = null;
let requestedAt = -Infinity;

/** Loads the usage, unless the last request is recent. */
export async function refreshUsage() {
  if (session.usage_denied !== null) usage = null;
  else if (performance.now() >= requestedAt + REFRESH_MILLIS) {
    requestedAt = performance.now();
    usage = await call('GET', 'usage');
  }
}

function keyLink({ database, key_base64: base64 }) {
  const key = format.decodeKey(base64);
  return element('a', { class: 'key', href: address({ database, key }, 'keys') }, key || '(empty key)');
}

function prefixLink({ database, prefix_base64: base64 }) {
  const prefix = format.decodeKey(base64);
  return prefix ? element('a', { class: 'key', href: address({ in: database, prefix }, 'keys') }, prefix) : '(other keys)';
}

/** A number with its unit, on one line. */
const figure = (text) => text.replace(' ', '\u00a0');

function section(name, title, titles, cells, remark) {
  const rows = usage[name].map(cells);
  const isEstimate = usage.estimates.includes(name);
  return card(isEstimate ? `${title} (estimate)` : title, rows.length > 0 ? table(titles, rows) : muted('None.'), isEstimate && remark && muted(remark));
}

function memorySection(name, title, titles, cells, remark) {
  const total = usage.databases.reduce((sum, it) => sum + it.memory_bytes, 0) || 1;
  const figures = (bytes) => [format.size(bytes), `${((100 * bytes) / total).toFixed(1)} %`].map(figure);
  const row = (it) => [String(it.database), ...cells(it), ...figures(it.memory_bytes)];
  return section(name, title, ['Database', ...titles, 'Memory', 'Share'], row, remark);
}

function trafficSection(name, subject, titles, cells) {
  const bytes = (rate) => figure(`${format.size(Math.round(rate))}/s`);
  const row = (it) => [...cells(it), format.rate(it.requests_per_second), bytes(it.received_bytes_per_second), bytes(it.sent_bytes_per_second)];
  return section(name, `${subject} with the most traffic`, [...titles, 'Requests', 'In', 'Out'], row);
}

export function usageView() {
  if (session.usage_denied !== null) return card('Usage', muted(`This view shows the names of all keys and clients: ${session.usage_denied}.`));
  if (!usage) return muted('Loading.');
  return [
    usage.errors.map((error) => element('div', { class: 'banner warning' }, `No report from ${error}`)),
    muted('Memory is that of one copy. Traffic is the mean of about the last minute.'),
    element('div', { class: 'columns' },
      element('div', {},
        memorySection('databases', 'Memory by database', ['Keys'], (it) => [format.count(it.keys)]),
        memorySection('prefixes', 'Memory by prefix', ['Prefix', 'Keys'], (it) => [prefixLink(it), format.count(it.keys)]),
        memorySection('largest_keys', 'Largest keys', ['Key'], (it) => [keyLink(it)], 'Values below 4 KiB are sampled.')),
      element('div', {},
        trafficSection('clients', 'Clients', ['Address', 'API', 'Name', 'User'], (it) => [it.address, it.api, it.name, it.user]),
        trafficSection('users', 'Users', ['User'], (it) => [it.user]),
        trafficSection('busiest_keys', 'Keys', ['Database', 'Key'], (it) => [String(it.database), keyLink(it)]))),
  ];
}
