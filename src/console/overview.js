// The overview: the states of the nodes, all charts, and the last events.

import { CHARTS, charts, controls } from './chart.js';
import { card, element } from './dom.js';
import { eventTable } from './events.js';
import { cluster } from './history.js';
import { stateOf } from './nodes.js';

const EVENTS_SHOWN = 5;

export function overviewView() {
  const states = cluster.latest.status.nodes.map((node) => element('span', {}, element('b', {}, node.member.name), ' ', stateOf(node)));
  return [
    element('div', { class: 'card legend' }, states),
    controls(),
    charts(CHARTS),
    card('Last events', eventTable(cluster.events.slice(-EVENTS_SHOWN))),
  ];
}
