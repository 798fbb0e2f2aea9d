// The state of the page that its address holds, such as #nodes?range=300&utc=1.

export const VIEWS = ['overview', 'nodes', 'keys', 'usage', 'events'];

export function view() {
  const name = location.hash.slice(1).split('?')[0];
  return VIEWS.includes(name) ? name : VIEWS[0];
}

function parameters() {
  return new URLSearchParams(location.hash.split('?').slice(1).join('?'));
}

/** The value of a parameter, or null. */
export function parameter(name) {
  return parameters().get(name);
}

/** The present address with these parameters. The value null removes a parameter. */
export function address(changes, toView = view()) {
  const changed = parameters();
  for (const [name, value] of Object.entries(changes)) {
    if (value === null) changed.delete(name);
    else changed.set(name, value);
  }
  const query = changed.toString();
  return `#${toView}${query && '?'}${query}`;
}

export function navigate(changes) {
  location.hash = address(changes);
}
