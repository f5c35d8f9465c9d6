// Shows the orders live, and places new ones.

import { follow } from './follow.js';

const [form] = document.forms;
const [table] = document.getElementsByTagName('tbody');
const [result] = document.getElementsByTagName('output');
const badge = /** @type {HTMLElement} */ (document.getElementById('state'));
const trust = /** @type {HTMLElement} */ (document.getElementById('trust'));

/** @type {Map<string, HTMLElement>} */
const eventCells = new Map();

/**
 * @param {{ order: string, status: string, email: string, apples: number, cents: number }} event
 */
function showEvent({ order, status, email, apples, cents }) {
  let cell = eventCells.get(order);
  if (!cell) {
    const row = table.insertRow(0);
    for (const text of [order, email, `${apples}`, `€${(cents / 100).toFixed(2)}`]) row.insertCell().append(text);
    cell = row.insertCell();
    eventCells.set(order, cell);
  }

  cell.append(Object.assign(document.createElement('span'), { className: status, textContent: status }));
}

/** @param {string} state */
function showState(state) {
  badge.className = badge.textContent = state;
  trust.hidden = state === 'live';
}

// The id stays until the order is accepted or edited, so a second click orders nothing twice.
let orderId = crypto.randomUUID();
form.addEventListener('input', () => (orderId = crypto.randomUUID()));
form.addEventListener('submit', async (event) => {
  event.preventDefault();
  result.value = '';
  const body = JSON.stringify(Object.fromEntries(new FormData(form)));
  try {
    const headers = { 'Content-Type': 'application/json' };
    const response = await fetch(`orders/${orderId}`, { method: 'PUT', headers, body });
    result.value = response.ok ? 'Thank you.' : await response.text();
    if (response.ok) orderId = crypto.randomUUID();
  } catch {
    result.value = 'The shop does not answer. Please try again.';
  }
});

/** @type {import('./follow.js').Feed} */
const feed = await (await fetch('feed')).json();
trust.getElementsByTagName('a')[0].href = feed.gateways[0];
await follow(feed, 'orders', showEvent, showState);
