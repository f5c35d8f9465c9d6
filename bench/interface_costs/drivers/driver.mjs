// The driver of the Node package. Its first argument is the entry of the package, and ../marks.py
// describes the others. Each operation returns how many of its results are correct.

import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { pathToFileURL } from 'node:url';

const HEADERS = { type: 'order.paid', tenant: 'north', schema: '7', source: 'shop' };
// Calls of `publish` that are started before any is awaited, so that they share requests.
const OPEN_CALLS = 1_000;
const ATOMIC_MESSAGES = 10;
const BATCH_JOBS = 100;
const PARALLEL_JOBS = 8;
// A prime, so that its multiples visit all keys out of order.
const KEY_STRIDE = 7_919;

const [entry, operation, topic, countText, sizeText, payloads] = process.argv.slice(2);
const count = Number(countText);
const size = Number(sizeText);
const text = readFileSync(payloads, 'latin1');
const { Client, messageId } = await import(pathToFileURL(entry).href);
const client = new Client();

function payload(number) {
  const start = (number * size) % (text.length - size);
  return text.slice(start, start + size);
}

/** The numbers of all messages, in arrays of at most this length. */
function* batches(length) {
  for (let first = 0; first < count; first += length) {
    yield Array.from({ length: Math.min(length, count - first) }, (_, index) => first + index);
  }
}

function hasPayload(record) {
  return record?.value?.length === size;
}

async function publish() {
  let correct = 0;
  for (let number = 0; number < count; number++) {
    const receipt = await client.publish(topic, { value: payload(number) });
    if (receipt.offset === number) correct++;
  }
  return correct;
}

async function send(message) {
  let correct = 0;
  for (const numbers of batches(OPEN_CALLS)) {
    const calls = numbers.map((number) => client.publish(topic, message(number)));
    const receipts = await Promise.all(calls);
    correct += receipts.filter((receipt) => !receipt.duplicate).length;
  }
  return correct;
}

async function atomic() {
  let receipts = 0;
  for (const numbers of batches(ATOMIC_MESSAGES)) {
    const messages = numbers.map((number) => ({ value: payload(number), partition: 0 }));
    receipts += (await client.publishAtomic(topic, messages)).length;
  }
  return receipts;
}

async function read(isCorrect) {
  let correct = 0;
  for await (const record of client.subscribe(topic, { from: 'earliest' })) {
    if (!isCorrect(record) || ++correct === count) break;
  }
  return correct;
}

async function get() {
  let correct = 0;
  for (let number = 0; number < count; number++) {
    if (hasPayload(await client.get(topic, `key-${(number * KEY_STRIDE) % count}`))) correct++;
  }
  return correct;
}

/** Counts the jobs of a handler, and aborts `signal` after the last. */
class Jobs {
  correct = 0;
  #handled = 0;
  #stop = new AbortController();
  signal = this.#stop.signal;

  handle(job) {
    if (hasPayload(job)) this.correct++;
    if (++this.#handled === count) this.#stop.abort();
  }
}

async function run(order) {
  const jobs = new Jobs();
  const options = { settings: { order }, parallel: PARALLEL_JOBS, signal: jobs.signal };
  await client.run(topic, [topic], async (job) => jobs.handle(job), options);
  return jobs.correct;
}

async function runBatches() {
  const jobs = new Jobs();
  const handler = async (batch) => batch.forEach((job) => jobs.handle(job));
  const options = { settings: { order: 'partition' }, max: BATCH_JOBS, signal: jobs.signal };
  await client.runBatches(topic, [topic], handler, options);
  return jobs.correct;
}

const OPERATIONS = {
  publish,
  send: () => send((number) => ({ value: payload(number) })),
  'send-headers': () => send((number) => ({ value: payload(number), headers: HEADERS })),
  'send-ids': () =>
    send((number) => ({ value: payload(number), id: messageId(`order-${number}`) })),
  atomic,
  read: () => read(hasPayload),
  'read-headers': () => read((record) => hasPayload(record) && record.headers.tenant === 'north'),
  get,
  group: () => run('partition'),
  'group-batches': runBatches,
  queue: () => run('none'),
};

async function mark() {
  console.log(`mark ${process.pid}`);
  await once(process.stdin, 'data');
}

await client.ping();
await mark();
const correct = await OPERATIONS[operation]();
if (correct !== count) {
  throw new Error(`${correct} receipts or records are correct, and not ${count}`);
}
await mark();
// An open input would keep the process running.
process.stdin.destroy();
