// Shows the orders live, and places new ones.

import { Client, QuorateError } from 'quorate/browser';

const [form] = document.forms;
const [table] = document.getElementsByTagName('tbody');
const [result] = document.getElementsByTagName('output');
const badge = /** @type {HTMLElement} */ (document.getElementById('state'));

/** @type {Map<string, HTMLElement>} */
const eventCells = new Map();

/** @param {import('quorate/browser').StoredRecord} record */
function showEvent(record) {
  const { order, status, email, apples, cents } = JSON.parse(record.text());
  let cell = eventCells.get(order);
  if (!cell) {
    const row = table.insertRow(0);
    for (const text of [order, email, `${apples}`, `€${(cents / 100).toFixed(2)}`]) row.insertCell().append(text);
    cell = row.insertCell();
    eventCells.set(order, cell);
  }

  // The topic can have an event twice, as after a redrive of dead letters.
  if (cell.getElementsByClassName(status).length > 0) return;
  cell.append(Object.assign(document.createElement('span'), { className: status, textContent: status }));
}

/** @param {string} state */
const showState = (state) => void (badge.className = badge.textContent = state);

/** @type {Record<number, string>} */
const ANSWERS = { 201: 'Thank you.', 409: 'Your earlier order was placed, and this one is not.', 422: 'Please check your entries.' };

form.addEventListener('submit', async (event) => {
  event.preventDefault();
  result.value = '';
  // The id stays until the shop has its order, so a second click or a reload orders nothing twice.
  const orderId = (sessionStorage.orderId ??= crypto.randomUUID());
  const body = JSON.stringify(Object.fromEntries(new FormData(form)));
  try {
    const headers = { 'Content-Type': 'application/json' };
    const response = await fetch(`orders/${orderId}`, { method: 'PUT', headers, body });
    result.value = ANSWERS[response.status] ?? (await response.text());
    if (!response.ok && response.status !== 409) return;
    delete sessionStorage.orderId;
    form.apples.value = '';
  } catch {
    result.value = 'The shop does not answer. Please try again.';
  }
});

async function feed() {
  const response = await fetch('feed');
  if (!response.ok) throw new Error(`the shop has answered with status ${response.status}`);
  return response.json();
}

const { gateways } = await feed();
for (const href of gateways) document.getElementById('trust')?.append(' ', Object.assign(document.createElement('a'), { href, target: '_blank', text: href }));

const client = new Client({ gateways, token: async () => (await feed()).token });
const states = { onConnect: () => showState('live'), onDisconnect: () => showState('connecting') };
for (;;) {
  try {
    for await (const record of client.subscribe('orders', { from: 'earliest', ...states })) showEvent(record);
  } catch (error) {
    // Only the first connection has a time limit.
    if (error instanceof QuorateError && error.retryable) continue;
    showState(`stopped: ${error}`);
    break;
  }
}
