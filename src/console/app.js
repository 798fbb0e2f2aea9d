// Polls the node, draws the view of the address, and dispatches the user's actions.

import { loadSession, session, setToken } from './api.js';
import { point } from './chart.js';
import { button, byId, element, notify, update } from './dom.js';
import { eventsView } from './events.js';
import * as format from './format.js';
import { cluster, forget, refresh } from './history.js';
import { browse, deletePrefix, drawKeys, nextPage } from './keys.js';
import { changeKey, drawLookup, lookUp } from './lookup.js';
import { consoleAddress, drain, nodesView } from './nodes.js';
import { overviewView } from './overview.js';
import { VIEWS, address, navigate, parameter, view } from './route.js';
import { refreshUsage, usageView } from './usage.js';

const POLL_MILLIS = 1000;
const DRAW_VIEW = { overview: overviewView, nodes: nodesView, usage: usageView, events: eventsView, keys: () => null };

/** Since when the serving node has not answered, or null. */
let silentSince = null;
let hasSession = false;

function header() {
  const status = cluster.latest?.status;
  const links = VIEWS.map((name) =>
    element('a', { href: address({}, name), 'aria-current': name === view() && 'page' }, name[0].toUpperCase() + name.slice(1)));
  return [
    element('h1', {}, 'Shard-Cache'),
    element('nav', {}, links),
    element('span', { class: 'muted' }, status && `Cluster ${status.cluster_id}, served by ${status.asked}`),
    button('Show UTC', 'utc', '', { 'aria-pressed': String(parameter('utc') === '1') }),
    session.user && button(`Sign out ${session.user}`, 'signOut'),
  ];
}

function banner() {
  const box = (severity, text, ...details) => element('div', { class: `banner ${severity}` }, element('strong', {}, text), details);
  if (silentSince !== null) {
    const { asked, nodes } = cluster.latest?.status ?? { asked: 'The node', nodes: [] };
    const others = nodes.filter(({ member }) => member.name !== asked).map(({ member }) => {
      const href = consoleAddress(member);
      return element('li', {}, href ? element('a', { href }, member.name) : member.name, ` at ${member.http_address}`);
    });
    return box('critical', `${asked}, which serves this page, has not answered since ${format.time(silentSince)}`,
      others.length > 0 && [element('p', {}, 'The data below is from that time. Open the console of another node:'), element('ul', {}, others)]);
  }
  if (session.look_denied && !session.needs_token) return box('critical', session.look_denied);
  if (!cluster.latest) return null;
  const { severity, state, since_millis: since, risk, advice } = cluster.latest.summary;
  return box(severity, [since ? `${state} since ${format.time(since)}` : state, risk, advice].filter(Boolean).join('; '));
}

function draw() {
  const { latest } = cluster;
  document.title = latest ? `${latest.summary.severity === 'ok' ? '' : '⚠ '}${latest.status.cluster_id}: ${view()}` : 'Shard-Cache';
  update(byId('header'), header());
  update(byId('banner'), banner());
  if (byId('login').hidden === session.needs_token) {
    byId('login').hidden = !session.needs_token;
    byId('login').elements.token.focus();
  }
  update(byId('view'), latest && DRAW_VIEW[view()]());
  if (byId('scope')) selectScope();
  byId('keys').hidden = !latest || view() !== 'keys';
  if (!byId('keys').hidden) drawKeys();
}

/** After the user has chosen an option, a list ignores the attribute `selected`, so the browser's history needs this. */
function selectScope() {
  const scope = parameter('scope') ?? '';
  if (byId('scope').value !== scope) byId('scope').value = scope;
}

/** Runs an action, shows its error if it fails, and draws the page. */
async function act(action) {
  try {
    await action();
  } catch (error) {
    notify(error.message, 'critical');
  }
  draw();
  drawLookup();
}

async function followAddress() {
  draw();
  if (view() === 'keys' && cluster.latest) await Promise.all([lookUp(false), browse(false)]);
  if (view() === 'usage' && cluster.latest) await refreshUsage();
}

async function poll() {
  const isFirst = !cluster.latest;
  try {
    if (!hasSession) await loadSession();
    hasSession = true;
    if (!session.look_denied) await refresh();
    if (!session.look_denied && view() === 'usage') await refreshUsage();
    silentSince = null;
  } catch (error) {
    // After a restart or a change of users, the permissions may differ.
    hasSession = false;
    if (error.status !== 401 && error.status !== 403) silentSince ??= cluster.latest?.until_millis ?? Date.now();
  }
  if (session.look_denied) forget();
  if (isFirst && cluster.latest) await act(followAddress);
  else draw();
}

async function signIn(token) {
  setToken(token);
  await loadSession();
  update(byId('login-error'), token && session.needs_token ? 'This is not the token of a user.' : null);
  await poll();
}

/** Goes to an address. If the page is there already, loads its data again. */
function request(changes, load) {
  navigate(changes);
  return load(true);
}

const BUTTONS = {
  range: (range) => navigate({ range }),
  pause: (until) => navigate({ until: parameter('until') === null ? until : null }),
  utc: () => navigate({ utc: parameter('utc') === '1' ? null : 1 }),
  form: (form) => navigate({ form }),
  from: (from) => navigate({ from }),
  signOut: () => location.reload(),
  drain,
  nextPage,
  deletePrefix,
};

const FORMS = {
  login: ({ token }) => signIn(token.value).finally(() => (token.value = '')),
  'lookup-form': ({ database, key }) => request({ database: database.value, key: key.value, form: null, from: null }, lookUp),
  'browse-form': ({ database, prefix }) => request({ in: database.value, prefix: prefix.value }, browse),
  'change-form': changeKey,
};

document.addEventListener('click', ({ target }) => {
  const clicked = target.closest('button[data-action]');
  if (!clicked) return;
  notify('');
  act(() => BUTTONS[clicked.dataset.action](clicked.value));
});
document.addEventListener('submit', (event) => {
  event.preventDefault();
  notify('');
  act(() => FORMS[event.target.id](event.target.elements, event.submitter?.value));
});
document.addEventListener('keydown', (event) => {
  // Enter would press the form's first button, which replaces the value.
  if (event.key === 'Enter' && event.target.name === 'ttl') event.preventDefault();
});
document.addEventListener('change', ({ target }) => {
  if (target.id === 'scope') navigate({ scope: target.value || null });
});
document.addEventListener('pointermove', (event) => point(event) && draw());
addEventListener('hashchange', () => {
  notify('');
  act(followAddress);
});

for (;;) {
  if (!document.hidden || !cluster.latest) await poll();
  await new Promise((resolve) => setTimeout(resolve, POLL_MILLIS));
}
