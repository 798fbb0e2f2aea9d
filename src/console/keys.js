// Lists of keys: those with a prefix, and the hot ones.

import { pages, session } from './api.js';
import { button, byId, card, confirmed, element, muted, notify, table, update } from './dom.js';
import * as format from './format.js';
import { cluster } from './history.js';
import { address, parameter } from './route.js';

const PAGE_KEYS = 100;
const HOT_KEYS_SHOWN = 20;
/** Puts user:9 before user:10. */
const ORDER = new Intl.Collator('en', { numeric: true });

/** The prefix of the address, and the page of its keys that is shown. */
let listing = null;

function keyLink(database, base64) {
  const key = format.decodeKey(base64);
  return element('a', { class: 'key', href: address({ database, key }) }, key || '(empty key)');
}

const selector = () => (listing.query.pattern ? 'pattern' : 'prefix');

function keyRow({ key, details: { kind, size_bytes: size, expires_in_millis: left } }) {
  return [keyLink(listing.query.database, key), kind, format.size(size), left === null ? 'never' : format.duration(left / 1000)];
}

/** Lists the keys with the prefix of the address. Unless `again` is set, does nothing if they are shown already. */
export async function browse(again) {
  const [prefix, database] = [parameter('prefix'), parameter('in') ?? '0'];
  if (prefix === null) listing = null;
  if (prefix === null || (!again && prefix === listing?.prefix && database === listing.query.database)) return;
  const fields = byId('browse-form').elements;
  [fields.prefix.value, fields.database.value] = [prefix, database];
  const query = { database, prefix: format.encodeKey(prefix), pattern: prefix.includes('*') };
  listing = { prefix, query, pages: pages('GET', { ...query, limit: PAGE_KEYS, details: true }), keys: null, hasMore: false };
  await nextPage();
}

export async function nextPage() {
  const current = listing;
  let keys = [];
  current.hasMore = true;
  while (current.hasMore && keys.length < PAGE_KEYS / 2 && current === listing) {
    const { value: page } = await current.pages.next();
    keys = [...keys, ...(page?.keys ?? []).map((key, index) => ({ key, details: page.details[index] }))];
    current.hasMore = Boolean(page?.next_cursor);
  }
  // A key without details was deleted after the scan.
  current.keys = keys.filter((it) => it.details).toSorted((one, other) => ORDER.compare(format.decodeKey(one.key), format.decodeKey(other.key)));
}

export async function deletePrefix() {
  const { prefix, query } = listing;
  let [found, deleted] = [0, 0];
  for await (const page of pages('GET', query)) {
    found += page.keys.length;
    notify(`Counting: ${format.counted(found, 'key')}`);
  }
  notify('');
  const keys = format.counted(found, 'key');
  const effects = [
    `Database ${query.database} has ${keys} ${prefix ? `with the ${selector()} ${prefix}` : 'in all.'}`,
    'Matching keys that clients write meanwhile may be deleted as well.',
    'Keep this page open until it reports the result. You cannot undo this.',
  ];
  if (!(await confirmed(`Delete ${keys} from database ${query.database}?`, effects, `Delete ${keys}`))) return;
  for await (const page of pages('DELETE', query)) {
    deleted += page.deleted;
    notify(`Deleting: ${format.counted(deleted, 'key')}`);
  }
  notify(`Deleted ${format.counted(deleted, 'key')} from database ${query.database}.`);
  await browse(true);
}

export function drawKeys() {
  const keys = listing?.keys;
  update(byId('browse'), keys && [
    keys.length === 0 ? muted('No keys.') : table(['Key', 'Type', 'Size', 'Expires in'], keys.map(keyRow)),
    element('div', { class: 'fields' },
      listing.hasMore && button('Next page', 'nextPage'),
      keys.length > 0 && session.change_denied === null && button(`Delete all with this ${selector()}`, 'deletePrefix', '', { class: 'danger' })),
  ]);
  const hot = cluster.latest.hot_keys.slice(0, HOT_KEYS_SHOWN);
  const rows = hot.map(({ node, hash, share, database, key }) =>
    [key === null ? element('span', { class: 'key' }, `hash ${hash}`) : keyLink(database, key), node, format.percent(share)]);
  update(byId('hot-keys'), card('Hot keys',
    rows.length > 0 ? table(['Key', 'Node', 'Share of its requests'], rows) : muted('No key stands out.'),
    hot.some(({ key }) => key === null) && muted('Only operators see the names of hot keys.')));
}
