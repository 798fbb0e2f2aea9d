// The view of events.

import { CHARTS, charts, controls, eventsInRange, severity } from './chart.js';
import { card, element, muted, table } from './dom.js';
import * as format from './format.js';
import { cluster } from './history.js';

/** Newest first. */
export function eventTable(events) {
  if (events.length === 0) return muted('None.');
  const rows = events.map((event) => [
    element('time', {}, format.time(event.at_millis)),
    element('span', { class: severity(event) }, event.kind.replace('_', ' ')),
    event.text,
    event.observer,
  ]);
  return table(['Time', 'Event', 'What happened', 'First seen by'], rows.reverse());
}

export function eventsView() {
  const inRange = new Set(eventsInRange());
  const rest = cluster.events.filter((event) => !inRange.has(event));
  return [
    controls(),
    charts([CHARTS[0], CHARTS[2]]),
    card('Events in this time range', eventTable([...inRange])),
    rest.length > 0 && card('Other events', eventTable(rest)),
  ];
}
