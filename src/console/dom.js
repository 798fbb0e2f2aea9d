// Builds and updates elements. Strings always become text nodes, so that keys, values and names cannot inject markup.

const SVG_TAGS = new Set(['svg', 'path', 'line', 'rect', 'title']);

export const byId = (id) => document.getElementById(id);

/** Creates an element. Omits attributes and children that are null, undefined or false. */
export function element(tag, attributes, ...children) {
  const created = SVG_TAGS.has(tag)
    ? document.createElementNS('http://www.w3.org/2000/svg', tag)
    : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (isPresent(value)) created.setAttribute(name, value);
  }
  created.append(...children.flat(Infinity).filter(isPresent));
  return created;
}

function isPresent(value) {
  return value !== null && value !== undefined && value !== false;
}

export function card(title, ...children) {
  return element('section', { class: 'card' }, element('h2', {}, title), children);
}

export function muted(...children) {
  return element('p', { class: 'muted' }, children);
}

export function table(titles, rows) {
  const head = element('tr', {}, titles.map((title) => element('th', { scope: 'col' }, title)));
  const body = rows.map((cells) => element('tr', {}, cells.map((cell) => element('td', {}, cell))));
  return element('div', { class: 'scroll' }, element('table', {}, element('thead', {}, head), element('tbody', {}, body)));
}

/** A button that calls the function that `app.js` has for `action`, with `value`. */
export function button(label, action, value, attributes = {}) {
  return element('button', { type: 'button', 'data-action': action, value, ...attributes }, label);
}

/** Changes the children of an element in place, which keeps the focus, the selection and the scroll position. */
export function update(parent, ...children) {
  patchChildren(parent, element('div', {}, children));
}

function patchChildren(parent, wanted) {
  const nodes = [...wanted.childNodes];
  nodes.forEach((node, index) => {
    const old = parent.childNodes[index];
    if (!old) parent.append(node);
    else if (old.nodeName !== node.nodeName) old.replaceWith(node);
    else if (!old.isEqualNode(node)) patch(old, node);
  });
  while (parent.childNodes.length > nodes.length) parent.lastChild.remove();
}

function patch(old, node) {
  if (node.nodeType === Node.TEXT_NODE) {
    old.data = node.data;
    return;
  }
  for (const name of old.getAttributeNames()) {
    if (!node.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of node.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  patchChildren(old, node);
}

/** Asks for a confirmation. Resolves to whether the user has confirmed. */
export function confirmed(title, effects, label) {
  const dialog = byId('confirmation');
  const cancel = element('button', { type: 'button', autofocus: '' }, 'Cancel');
  const confirm = element('button', { type: 'button', class: 'danger' }, label);
  cancel.addEventListener('click', () => dialog.close('no'));
  confirm.addEventListener('click', () => dialog.close('yes'));
  dialog.replaceChildren(
    element('h2', { id: 'confirmation-title' }, title),
    element('ul', {}, effects.filter(Boolean).map((effect) => element('li', {}, effect))),
    element('div', { class: 'fields' }, cancel, confirm),
  );
  dialog.returnValue = 'no';
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.addEventListener('close', () => resolve(dialog.returnValue === 'yes'), { once: true });
  });
}

/** Shows the result of an action until the next action or view. */
export function notify(text, severity = 'ok') {
  update(byId('notice'), text ? element('div', { class: `banner ${severity}` }, text) : null);
}
