// Wrong clocks, expiry in the client's buffers, pauses, and the publisher of a record.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Job, StoredRecord } from 'quorate';
import { connect, createTopic, quorate } from './cluster.js';

const client = connect();
const TTL_MS = 2_000;
const OFF_MS = 600_000;

async function first(topic: string): Promise<StoredRecord> {
  for await (const record of client.subscribe(topic, { from: 'earliest' })) return record;
  throw new Error('the subscription has ended');
}

/** Waits until a record would have expired that was published before with `TTL_MS`. */
const outlastTtl = (): Promise<void> => sleep(TTL_MS + 500);

test('delay and expiry do not depend on the clock of the program', async (t) => {
  const trueNow = Date.now;
  for (const [topic, offMs] of [['ahead', OFF_MS], ['behind', -OFF_MS]] as const) {
    await createTopic(topic);
    t.mock.method(Date, 'now', () => trueNow() + offMs);
    await client.publish(topic, { value: 'a', delayMs: 120_000, ttlMs: 300_000 });

    const { headers, timestamp } = await first(topic);
    const minutes = (name: string): number => Math.round((Number(headers[name]) / 1000 - timestamp.getTime()) / 60_000);
    assert.deepEqual([minutes('quorate-deliver-at'), minutes('quorate-expires')], [2, 5]);
  }
});

for (const [storage, expected] of [['durable', ['first', 'last']], ['compacted', ['first', '', 'last']]] as const) {
  const messages = [{ key: 'a', value: 'first' }, { key: 'b', value: 'brief', ttlMs: TTL_MS }, { key: 'c', value: 'last' }];

  test(`record of a ${storage} topic expires while it waits for the loop`, async () => {
    await createTopic(`loop-${storage}`, { storage });
    await client.publish(`loop-${storage}`, messages);

    const texts = [];
    for await (const record of client.subscribe(`loop-${storage}`, { from: 'earliest' })) {
      texts.push(record.text());
      if (record.text() === 'last') break;
      if (record.text() === 'first') await outlastTtl();
    }
    assert.deepEqual(texts, expected);
  });

  test(`job of a ${storage} topic expires while it waits for its batch`, async () => {
    const topic = `batch-${storage}`;
    await createTopic(topic, { storage });
    await client.publish(topic, messages);

    const stop = new AbortController();
    const texts: string[] = [];
    await client.runBatches(topic, [topic], (jobs) => {
      texts.push(...jobs.map((job) => job.text()));
      if (texts.includes('last')) stop.abort();
    }, { waitMs: TTL_MS + 500, signal: stop.signal });
    assert.deepEqual(texts, expected);
  });
}

test('worker starts no job that it has lost while its process stood still', async () => {
  await createTopic('paused');
  await client.publish('paused', ['first', 'second', 'third'].map((value) => ({ value })));

  const stop = new AbortController();
  const attempts: string[] = [];
  const handler = (job: Job): void => {
    attempts.push(`${job.text()}#${job.attempt}`);
    if (attempts.length === 1) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5_000);
    if (attempts.filter((one) => one.endsWith('#2')).length === 3) stop.abort();
  };
  const settings = { order: 'none', handle_timeout_ms: 2_000, retry_backoff_ms: 0 } as const;
  await connect({ onWarning: () => undefined }).run('paused', ['paused'], handler, { parallel: 3, settings, signal: stop.signal });

  assert.deepEqual(attempts.filter((one) => one.endsWith('#1')), ['first#1']);
});

test('record names the principal of the token, whatever its message says', async () => {
  await client.createTopic('named', { store_publisher: true });
  const { token } = JSON.parse(await quorate('gateway', 'token', 'client/press', '--json')) as { token: string };
  const press = connect({ token });

  await assert.rejects(press.publish('named', { value: 'a', publisher: 'client/lathe' } as never), /no other fields/);
  await press.publish('named', { value: 'a', headers: { publisher: 'client/lathe' } });

  assert.equal((await first('named')).publisher, 'client/press');
  const stop = new AbortController();
  const publishers: unknown[] = [];
  await client.run('named', ['named'], (job) => {
    publishers.push(job.publisher);
    stop.abort();
  }, { signal: stop.signal });
  assert.deepEqual(publishers, ['client/press']);
});
