// Wrong clocks, expiry in the client's buffers, pauses, and the publisher of a record.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { syncBuiltinESMExports } from 'node:module';
import { type AddressInfo, createConnection, createServer, type Socket } from 'node:net';
import os from 'node:os';
import { pipeline } from 'node:stream';
import { test, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Job, StoredRecord } from 'quorate';
import { connect, createTopic, environment, gateways, program, quorate } from './cluster.js';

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

for (const [storage, expected] of [['file', ['first', 'last']], ['compacted', ['first', '', 'last']]] as const) {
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

for (const [cause, uptimeAheadMs, expected] of [['setting of the clock', 0, 'brief'], ['suspend', OFF_MS, 'last']] as const) {
  test(`after a ${cause}, the next buffered record is the ${expected} one`, async (t) => {
    const topic = `buffered-${expected}`;
    await createTopic(topic);
    await client.publish(topic, [{ value: 'first' }, { value: 'brief', ttlMs: OFF_MS / 2 }, { value: 'last' }]);
    const [trueNow, trueUptime] = [Date.now, os.uptime];
    t.after(syncBuiltinESMExports);

    for await (const record of client.subscribe(topic, { from: 'earliest' })) {
      if (record.text() !== 'first') {
        t.mock.restoreAll();
        assert.equal(record.text(), expected);
        break;
      }
      t.mock.method(Date, 'now', () => trueNow() + OFF_MS);
      t.mock.method(os, 'uptime', () => trueUptime() + uptimeAheadMs / 1000);
      syncBuiltinESMExports();
    }
  });
}

/** Relays to the first gateway and can end its present connections, or delay what they carry. */
async function relay(t: TestContext): Promise<{ url: string; cut: () => void; delay: (ms: number) => void }> {
  const { hostname, port } = new URL(gateways[0] ?? '');
  const sockets: Socket[] = [];
  const server = createServer((near) => {
    const far = createConnection(Number(port), hostname);
    sockets.push(near, far);
    pipeline(near, far, near, () => undefined);
  });
  await once(server.listen(0, hostname), 'listening');

  const cut = (): void => sockets.splice(0).forEach((socket) => socket.destroy());
  const delay = (ms: number): void => {
    for (const socket of sockets) socket.cork();
    setTimeout(() => sockets.forEach((socket) => socket.uncork()), ms);
  };
  t.after(cut);
  t.after(() => server.close());
  return { url: `https://${hostname}:${(server.address() as AddressInfo).port}`, cut, delay };
}

for (const topic of ['connected', 'disconnected']) {
  test(`${topic} worker starts no job that it has lost while its process stood still`, async (t) => {
    await createTopic(topic);
    await client.publish(topic, ['first', 'second', 'third'].map((value) => ({ value })));
    const { url, cut, delay } = await relay(t);

    const standStill = (): void => {
      if (topic === 'disconnected') cut();
      for (const offset of [1, 2]) execFileSync(program, ['group', 'done', topic, `${topic}/0@${offset}`, '--yes'], { env: environment });
      execFileSync(program, ['pub', topic, 'last'], { env: environment });
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2_500);
      // After a suspend, the network comes back later than the program.
      delay(1_000);
    };
    const stop = new AbortController();
    const started: string[] = [];
    const handler = (job: Job): void => {
      if (started.push(job.text()) === 1) standStill();
      if (job.text() === 'last') stop.abort();
    };
    const worker = connect({ gateways: [url], onWarning: () => undefined });
    await worker.run(topic, [topic], handler, { parallel: 3, settings: { order: 'none' }, signal: stop.signal });

    assert.deepEqual([...new Set(started)], ['first', 'last']);
  });
}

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
