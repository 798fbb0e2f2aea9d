// One key: its value, its owners, the waterfall of its read, and changes.

import { call, session } from './api.js';
import { button, byId, card, confirmed, element, muted, notify, table, update } from './dom.js';
import * as format from './format.js';
import { parameter } from './route.js';

/** The key of the address, and the response or the error of its look-up. */
let shown = null;

const versionText = (it) => (it ? `${it.millis}.${it.counter}.${it.writer}` : '–');
const addressedKey = () => ({ database: parameter('database') ?? '0', key: format.encodeKey(parameter('key')) });

/** Looks the key of the address up. Unless `again` is set, does nothing if that key is shown already. */
export async function lookUp(again) {
  const name = parameter('key');
  const wanted = name === null ? null : { ...addressedKey(), cursor: parameter('from') ?? '0' };
  const id = wanted && JSON.stringify(wanted);
  if (!again && id === (shown?.id ?? null)) return;
  const current = (shown = id && { id, name });
  if (current) {
    const fields = byId('lookup-form').elements;
    [fields.key.value, fields.database.value] = [name, addressedKey().database];
    current.result = await call('GET', 'console/key', wanted).catch((error) => ({ error: error.message }));
    current.at = Date.now();
  }
}

export function drawLookup() {
  const result = shown?.result;
  byId('change-form').hidden = !result || session.change_denied !== null;
  update(byId('lookup'), result && card(element('span', { class: 'key' }, shown.name || '(empty key)'),
    result.error ? element('p', { class: 'critical' }, result.error) : valueOf(result),
    result.explain && [owners(result.explain), waterfall(result.explain)],
    session.change_denied && muted(`You cannot change keys: ${session.change_denied}.`)));
}

function valueOf({ value, version }) {
  if (!value) return element('p', {}, 'This key has no value.');
  const bytes = format.fromBase64(value.beginning);
  const text = format.utf8(bytes, value.is_truncated);
  const json = text === null ? null : format.indentedJson(text);
  const forms = new Map([['JSON', () => json], ['Text', () => text], ['Hex', () => format.hexDump(bytes)]]);
  if (json === null) forms.delete('JSON');
  if (text === null) forms.delete('Text');
  const [best] = forms.keys();
  const form = forms.has(parameter('form')) ? parameter('form') : best;
  const left = value.expires_in_millis;
  const expiry = left === null ? 'never' : `${format.time(shown.at + left)}, in ${format.duration(left / 1000)}`;
  const written = [element('span', { class: 'key' }, versionText(version)), muted(`written ${format.time(version.millis)}`)];
  const choices = [...forms.keys()].map((it) => button(it, 'form', it, { 'aria-pressed': String(it === form) }));
  return [
    table(['Type', 'Size', 'Expires', 'Version'], [[value.kind, element('div', {}, format.size(value.size_bytes)), expiry, written]]),
    element('div', { class: 'fields' }, choices),
    element('pre', { id: 'value', tabindex: 0 }, forms.get(form)()),
    value.is_truncated && muted(`These are the first ${format.size(bytes.length)}.`),
    pages(value),
  ];
}

/** The buttons that turn the pages of a collection, if it has more than one. */
function pages({ elements, next_cursor: next }) {
  const isFirst = (parameter('from') ?? '0') === '0';
  return (Boolean(next) || !isFirst) && element('div', { class: 'fields' },
    muted(`One page of ${elements} elements.`),
    !isFirst && button('First page', 'from', '0'),
    Boolean(next) && button('Next page', 'from', String(next)));
}

/** Shows what each owner held when it was first asked, because the read then repairs outdated owners. */
function owners({ owners: all, requests }) {
  const replies = all.map(({ node }) => requests.find((it) =>
    it.node === node && it.purpose === 'read' && ['ok', 'miss'].includes(it.answer)));
  const answered = replies.filter(Boolean);
  const states = new Set(answered.map((it) => (it.answer === 'ok' ? versionText(it.version) : '')));
  const which = answered.length === all.length ? `All ${all.length} owners` : `The ${answered.length} of ${all.length} owners that answered`;
  const verdict = states.size > 1 ? 'The owners differ.' : `${which} agree.`;
  const rows = all.map((owner, index) => [
    owner.node,
    [replies[index]?.answer ?? owner.answer, replies[index]?.miss].filter(Boolean).join(': ').replaceAll('_', ' '),
    element('span', { class: 'key' }, versionText(replies[index]?.version)),
  ]);
  return [
    element('h3', {}, 'Owners'),
    answered.length > 1 && element('p', { class: states.size > 1 || answered.length < all.length ? 'warning' : 'ok' }, verdict),
    table(['Node', 'Answer', 'Version'], rows),
  ];
}

function waterfall({ coordinator, slot, stages, requests, total_micros: total }) {
  const row = (label, start, length, style) => [
    element('div', {}, label),
    element('div', {}, format.micros(length)),
    element('svg', { class: `bar ${style}`, viewBox: `0 0 ${total} 1`, preserveAspectRatio: 'none', 'aria-hidden': 'true' },
      element('rect', { x: Math.min(start, 0.995 * total), width: Math.max(length, total / 200), height: 1 })),
  ];
  let end = 0;
  const rows = [
    ...stages.map(({ name, micros }) => row(name.replace('_', ' '), (end += micros) - micros, micros, 'c0')),
    ...requests.map((it) => row(`${it.purpose.replace('_', ' ')} at ${it.node}`, it.sent_micros,
      (it.answered_micros ?? total) - it.sent_micros, ['ok', 'miss'].includes(it.answer) ? 'c2' : 'critical')),
  ];
  return [
    element('h3', {}, `The read took ${format.micros(total)} at ${coordinator} (slot ${slot})`),
    table(['Step', 'Time', 'Waterfall'], rows),
  ];
}

/** `action` is set, touch or delete. */
export async function changeKey(fields, action) {
  const [key, ttl] = [addressedKey(), fields.ttl.value.trim()];
  const withExpiry = ttl ? { ...key, ttl } : key;
  if (action === 'set') {
    await call('PUT', 'console/key', withExpiry, fields.value.value);
    notify('The value is set.');
  } else if (action === 'touch') {
    if (!ttl) throw new Error('Enter an expiry, such as 15m, or 0 for none.');
    const { found } = await call('PATCH', 'console/key', withExpiry);
    notify(found ? 'The expiry is changed.' : 'The key has no value.', found ? 'ok' : 'warning');
  } else if (await confirmed('Delete this key?', [`${shown.name} is deleted from database ${key.database}.`], 'Delete')) {
    await call('DELETE', 'console/key', key);
    notify('The key is deleted.');
  }
  await lookUp(true);
}
