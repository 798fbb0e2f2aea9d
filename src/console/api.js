// Requests to the node that has served the page.

const TIMEOUT_MILLIS = 10_000;

let token = null;

/** The user and the permissions. Each `*_denied` is a reason, or null. */
export const session = { user: null, needs_token: false, look_denied: null, usage_denied: '', change_denied: '', drain_denied: '' };

/** Throws an error whose `status` is the HTTP status, or undefined if the node has not answered. */
export async function call(method, path, parameters = {}, body = undefined) {
  const headers = { 'X-Shardcache-Console': '1' };
  if (token) headers.Authorization = `Bearer ${token}`;
  const options = { method, headers, body, credentials: 'omit', signal: AbortSignal.timeout(TIMEOUT_MILLIS) };
  const response = await fetch(`api/v1/${path}?${new URLSearchParams(parameters)}`, options);
  if (response.ok) return response.status === 204 ? null : response.json();
  const document = await response.json().catch(() => null);
  const message = document?.error?.message ?? `HTTP status ${response.status}`;
  throw Object.assign(new Error(message), { status: response.status });
}

export async function loadSession() {
  Object.assign(session, await call('GET', 'console/session'));
}

/** Keeps the token only in memory. Characters that no token has are removed, because a header could not contain them. */
export function setToken(text) {
  token = text?.replace(/[^!-~]/g, '');
}

/** Calls a route for each page of the keys with a prefix, and yields the responses. */
export async function* pages(method, parameters) {
  for (let cursor = '0'; cursor !== null; ) {
    const page = await call(method, 'console/keys', { ...parameters, cursor });
    cursor = page.next_cursor;
    yield page;
  }
}
