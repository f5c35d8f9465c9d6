// Publishes three jobs, follows their topic, and handles jobs as a member of a consumer group, over
// one WebSocket. Needs Node 26 and no packages. Started twice, the two processes share the jobs.
//
//   quorate dev -- sh -c \
//     'NODE_EXTRA_CA_CERTS=$QUORATE_CLIENT__CA_FILE node gateway/examples/jobs.mjs'

import { readFileSync } from 'node:fs';

const url = process.env.QUORATE_GATEWAY_URL;
const token = readFileSync(process.env.QUORATE_GATEWAY_TOKEN_FILE, 'utf8').trim();

const headers = { Authorization: `Bearer ${token}`, 'Content-Type': 'application/json' };
const created = await fetch(`${url}/v1/topics/jobs`, { method: 'PUT', headers, body: '{"partitions":4}' });
if (!created.ok) throw new Error(await created.text());

const socket = new WebSocket(`${url.replace('https', 'wss')}/v1/ws`, ['quorate', `bearer.${token}`]);
const waiting = new Map(); // Requests without an answer, by their `request_id`.
let requests = 0;

/** Sends a request; the promise has the answer, or fails with the gateway's error. */
function call(request) {
  return new Promise((resolve, reject) => {
    waiting.set(++requests, { resolve, reject });
    socket.send(JSON.stringify({ ...request, request_id: requests }));
  });
}

async function handle(job) {
  try {
    // The payload is a string unless its publisher has set the header
    // `content-type: application/json`.
    if (!job.message.payload?.image) throw new Error('the job names no image');
    console.log(`resized ${job.message.payload.image}, attempt ${job.attempt}`);
    await call({ type: 'settle', ack: [job.receipt] });
  } catch (error) {
    await call({ type: 'settle', nack: [{ receipt: job.receipt, why: error.message }] });
  }
}

socket.onmessage = ({ data }) => {
  const message = JSON.parse(data);
  const request = waiting.get(message.request_id);
  waiting.delete(message.request_id);
  if (request && message.type === 'error') request.reject(new Error(message.error.message));
  else if (request) request.resolve(message);
  else if (message.type === 'error') throw new Error(message.error.message); // A subscription has ended.
  else if (message.receipt) handle(message);
  else if (message.type === 'event') console.log(`${message.partition}/${message.offset} was published`);
};
// Requests without an answer may have been carried out: publish again with the same `id`.
socket.onclose = ({ code }) => { throw new Error(`the connection has ended: ${code}`); };
await new Promise((resolve) => { socket.onopen = resolve; });

await call({ type: 'subscribe', topic: 'jobs', client_id: 'log' });
await call({ type: 'join', group: 'resize', topics: ['jobs'] });
for (const image of ['cat.png', 'dog.png', 'owl.png']) {
  const message = { id: crypto.randomUUID(), payload: { image } };
  const receipt = await call({ type: 'publish', topic: 'jobs', message });
  console.log(`${image} is stored: ${receipt.level}`);
}
