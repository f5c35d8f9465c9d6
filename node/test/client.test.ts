// Tests the package as it is installed from its tarball. The conformance suite has the rules of
// groups.

import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import https from 'node:https';
import { execFile } from 'node:child_process';
import { EventEmitter, getEventListeners, once } from 'node:events';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import type { ServerResponse } from 'node:http';
import { request as forward } from 'node:https';
import { createRequire, syncBuiltinESMExports } from 'node:module';
import { type AddressInfo, createConnection, createServer, type Socket } from 'node:net';
import { posix } from 'node:path';
import { type Duplex, PassThrough, Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { test } from 'node:test';
import { setImmediate, setTimeout as sleep } from 'node:timers/promises';
import { inspect, promisify } from 'node:util';
import { createContext, runInContext } from 'node:vm';
import { Worker } from 'node:worker_threads';
import { Client, GapError, type Job, type Message, messageId, PublishError, type Receipt, type StoredRecord, Reject, Retry, type RunningJob } from 'quorate';
import { ca, call, connect, createTopic, environment, expiringToken, gateways, killBroker, quorate, ready, standIn, token, tokenFile } from './cluster.js';

const packageFile = (path: string): URL => new URL(path, import.meta.resolve('quorate'));
const { chunks } = (await import(packageFile('http.js').href)) as typeof import('../dist/http.js');
const { Credentials } = (await import(packageFile('credentials.js').href)) as typeof import('../dist/credentials.js');
const { encode, partitionOf } = (await import(packageFile('message.js').href)) as typeof import('../dist/message.js');
const { HandlerStarts } = (await import(packageFile('handler-starts.js').href)) as typeof import('../dist/handler-starts.js');
const { Member } = (await import(packageFile('member.js').href)) as typeof import('../dist/member.js');
const { frames } = (await import(packageFile('websocket.js').href)) as typeof import('../dist/websocket.js');

const client = connect();
const numbers = (count: number): number[] => [...Array(count).keys()];
const block = (ms: number): unknown => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
const JOB = { type: 'event', message: { payload: '' }, receipt: '1' };
const RECEIPT = { topic: 't', partition: 0, offset: 0, term: 1, timestamp: null, level: 'quorum', duplicate: false };

async function take<T>(count: number, items: AsyncIterable<T>): Promise<T[]> {
  const taken: T[] = [];
  for await (const item of items) if (taken.push(item) === count) break;
  return taken;
}

/** Runs a group until `count` handlers have returned. */
async function consume(topic: string, count: number, handler?: (job: RunningJob) => unknown, options: object = {}): Promise<Job[]> {
  const [done, stop] = [[] as Job[], new AbortController()];
  const handle = async (job: RunningJob): Promise<void> => {
    await handler?.(job);
    if (done.push(job) === count) stop.abort();
  };
  await client.run(topic, [topic], handle, { ...options, signal: stop.signal });
  return done;
}

/** Answers the join of a stand-in's WebSocket, and calls `onRequest` for each later message. */
function serveSocket(socket: Duplex, replies: object[], onRequest?: (write: (message: object) => void) => void): void {
  const write = (message: object): void => {
    const payload = Buffer.from(JSON.stringify(message));
    socket.write(Buffer.concat([Buffer.from([0x81, 126, payload.length >> 8, payload.length & 0xff]), payload]));
  };
  socket.write('HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n');
  socket.on('error', () => socket.destroy()).on('end', () => socket.end());
  socket.once('data', () => {
    replies.forEach(write);
    socket.on('data', (frame: Buffer) => (frame[0] === 0x88 ? socket.end() : onRequest?.(write)));
  });
}

test('package has the version of the broker, and no dependency', async () => {
  const manifest = JSON.parse(readFileSync(packageFile('../package.json'), 'utf8')) as Record<string, unknown>;
  assert.equal(`quorate ${String(manifest.version)}\n`, await quorate('--version'));
  assert.equal(manifest.dependencies, undefined);
});

test('list of clients has the version of the package', async () => {
  await createTopic('listed');
  await client.publish('listed', { value: 'x' });

  const version = (await quorate('--version')).trim().replace(' ', '-node/');
  assert.ok((await quorate('cluster', 'clients', 'node/')).includes(version));
});

test('bytes, headers, tombstones and JSON arrive unchanged', async () => {
  await createTopic('kinds');
  const [bytes, large] = [Buffer.from([0xff, 0]), 'é'.repeat(100_000)];
  const headers = { text: 'grün', bytes, none: null, twice: ['a', bytes] };
  const typed = { 'content-type': 'application/json' };
  const messages: Message[] = [
    { value: new Uint8Array([1, 0xff, 0]).subarray(1), key: bytes, headers },
    { value: null, key: 'gone' },
    { json: null },
    { json: 'text' },
    { value: '[ 9007199254740993 ]', headers: typed },
    { value: '' },
    { value: large },
  ];
  const receipts = await client.publish('kinds', messages);
  const expected = [
    [bytes, bytes, headers],
    [null, Buffer.from('gone'), {}],
    ...['null', '"text"', '[ 9007199254740993 ]'].map((json) => [Buffer.from(json), null, typed]),
    ...['', large].map((value) => [Buffer.from(value), null, {}]),
  ];
  const subscribed: StoredRecord[] = await take(7, client.subscribe('kinds', { from: 'earliest' }));
  for (const records of [subscribed, await consume('kinds', 7)]) {
    assert.deepEqual(records.map(({ value, key, headers }) => [value, key, headers]), expected);
    const place = ({ id, offset, timestamp }: { id: unknown; offset: unknown; timestamp: unknown }): unknown => [id, offset, timestamp];
    assert.deepEqual(records.map(place), receipts.map(place));
    assert.deepEqual([records[1]?.json(), records[3]?.json()], [null, 'text']);
  }
});

test('message with a lost response is stored once', async (t) => {
  await createTopic('once', { partitions: 3 });
  const { url } = await standIn(t, async (request, response) => {
    await call('POST', request.url ?? '', await text(request));
    response.destroy();
  });
  const receipt = await connect({ gateways: [url, ...gateways] }).publish('once', { value: 'x' });
  assert.deepEqual([receipt.duplicate, receipt.offset], [true, 0]);
  // Python's uuid.uuid5(uuid.NAMESPACE_OID, 'order-1').
  assert.equal(messageId('order-1'), '430afe98-a0f2-5625-9189-88a1127b427f');
  assert.equal(messageId(receipt.id.toUpperCase()), receipt.id);
});

test('only failed messages are repeated, and the rest reported', async (t) => {
  const problem = { status: 413, code: 'QRT-0000', detail: 'too large', retryable: false, outcome: 'not_applied' };
  const answers = [[RECEIPT, { error: { ...problem, status: 504, outcome: 'unknown' } }, { error: { ...problem, retryable: true } }]];
  answers.push([RECEIPT, { error: problem }]);
  const sent: string[][] = [];
  const { url } = await standIn(t, async (request, response) => {
    sent.push((JSON.parse(await text(request)) as { records: { id: string }[] }).records.map(({ id }) => id));
    response.writeHead(207).end(JSON.stringify({ results: answers.shift() }));
  });
  const publishing = connect({ gateways: [url] }).publish('t', numbers(3).map((json) => ({ json })));
  const error = await publishing.catch((error: unknown) => error);
  assert(error instanceof PublishError);
  assert.match(error.message, /too large .* 2 of 3 messages are stored/);
  assert.deepEqual(sent, [error.ids, error.ids.slice(1)]);
  assert.deepEqual([error.receipts.map(Boolean), error.outcome], [[true, true, false], 'unknown']);
});

test('silent gateway is given up, also by waiting calls', async (t) => {
  const arrived = new EventEmitter();
  const silent = await standIn(t, (_, response) => arrived.emit('request', response));
  const working = await standIn(t, (_, response) => response.end(JSON.stringify({ results: [RECEIPT] })));
  const [stop, shared] = [new AbortController(), connect({ gateways: [silent.url] })];
  const publish = (json: number): Promise<unknown> => shared.publish('t', { json }, { signal: stop.signal });
  const sent = numbers(64).map(publish);
  const [response] = (await once(arrived, 'request')) as [ServerResponse];
  const all = Promise.allSettled([...sent, publish(64)]);
  stop.abort('enough');
  assert.deepEqual(await all, Array(65).fill({ status: 'rejected', reason: 'enough' }));
  assert.deepEqual(getEventListeners(stop.signal, 'abort'), []);
  await once(response, 'close');

  const late = connect({ gateways: [silent.url], timeoutMs: 1_500 }).publish('t', { value: '' });
  await assert.rejects(late, { code: 'ETIMEDOUT', retryable: true, message: /failed for 1500 ms: .* no answer.* link is busy.* timeoutMs/ });
  const publishing = connect({ gateways: [silent.url, working.url], timeoutMs: 6_000 }).publish('t', { value: '' });
  assert.equal((await publishing).offset, 0);
});

test('slow transfer is not repeated, and ends at a deadline', async (t) => {
  let requests = 0;
  const { url } = await standIn(t, async (request, response) => {
    // A late request makes the client ask for the leaders of the topic.
    if (request.method !== 'POST') return;
    requests++;
    const isEndless = (await text(request)).includes('endless');
    for (let parts = 0; !response.destroyed && (isEndless || parts < 24); parts++) {
      response.write(' ');
      await sleep(50);
    }
    response.end(JSON.stringify({ results: [RECEIPT] }));
  });
  const publish = (value: string): Promise<Receipt> => connect({ gateways: [url], timeoutMs: 3_000 }).publish('t', { value });
  await Promise.all([publish('é'.repeat(100_000)), assert.rejects(publish('endless'), { code: 'ETIMEDOUT' })]);
  assert.equal(requests, 2);
});

test('call that ends while its request connects is not sent', async (t) => {
  const sent: string[] = [];
  const { server } = await standIn(t, async (request, response) => {
    const { records } = JSON.parse(await text(request)) as { records: { value: string }[] };
    sent.push(...records.map(({ value }) => value));
    response.end(JSON.stringify({ results: records.map(() => RECEIPT) }));
  });
  // As with a paused broker, the connection is accepted and the handshake waits.
  const paused = createServer({ pauseOnConnect: true }).listen(0, '127.0.0.1');
  t.after(() => paused.close());
  await once(paused, 'listening');
  const [stop, shared] = [new AbortController(), connect({ gateways: [`https://127.0.0.1:${(paused.address() as AddressInfo).port}`] })];
  const [ended, kept] = [shared.publish('t', { value: 'ended' }, { signal: stop.signal }), shared.publish('t', { value: 'kept' })];
  const [socket] = (await once(paused, 'connection')) as [Socket];
  stop.abort();
  await assert.rejects(ended);
  server.emit('connection', socket);
  await kept;
  assert.deepEqual(sent, ['kept']);
});

test('refusal does not undo an earlier request without a definite answer', async (t) => {
  const refusal = { status: 400, code: 'QRT-0408', detail: 'refused', retryable: false, outcome: 'not_applied' };
  const problem = (fields: object) => (response: ServerResponse) =>
    response.writeHead(400, { 'content-type': 'application/problem+json' }).end(JSON.stringify(fields));
  const firsts: [(response: ServerResponse) => unknown, string][] = [
    [(response) => response.destroy(), 'unknown'],
    [(response) => response.writeHead(502).end(), 'unknown'],
    [(response) => response.end('{"results":[]}'), 'unknown'],
    [problem({ status: 504, detail: 'from a proxy' }), 'unknown'],
    [problem({ ...refusal, outcome: 'unknown' }), 'unknown'],
    [problem({ ...refusal, status: 503 }), 'not_applied'],
  ];
  for (const [first, outcome] of firsts) {
    const answers = [first];
    const { url } = await standIn(t, (request, response) => text(request).then(() => (answers.shift() ?? problem(refusal))(response)));
    const shared = connect({ gateways: [url] });
    // The refusal of the shared request splits it.
    await Promise.all(numbers(3).map((json) => assert.rejects(shared.publish('t', { json }), { outcome })));
  }
});

test('single calls share requests, and keep their order through lost responses', async (t) => {
  await client.createTopic('shared');
  let requests = 0;
  const { url } = await standIn(t, async (request, response) => {
    const answer = await call(request.method ?? '', request.url ?? '', await text(request));
    if (++requests % 2 === 0) response.destroy();
    else response.end(answer);
  });
  const [shared, calls] = [connect({ gateways: [url] }), [] as Promise<Receipt>[]];
  for (const json of numbers(300)) {
    calls.push(shared.publish('shared', { json, id: json % 2 ? null : messageId(`order-${json}`) }));
    if (json % 50 === 0) await calls.at(-40);
  }
  const receipts = await Promise.all(calls);
  const records = await take(300, client.subscribe('shared', { from: 'earliest' }));
  assert.deepEqual(records.map((record) => [record.json(), record.offset, record.id]), receipts.map(({ id }, at) => [at, at, id]));
  assert(requests < 30, `${requests} requests`);
});

test('message at fault fails no other call', async () => {
  await client.createTopic('faults', { record_bytes_max: '64KiB' });
  const faults: Record<number, Message> = {
    1: { value: '', id: '7' },
    4: { value: 'x'.repeat(300_000) },
    5: { value: '', partition: 9 },
    8: { value: '', headers: { 'quorate-expires': 'soon' } },
  };
  const results = await Promise.allSettled(numbers(10).map((json) => client.publish('faults', faults[json] ?? { json })));
  const outcomes = results.map((result) => (result.status === 'fulfilled' ? result.value.offset : (result.reason as PublishError).outcome));
  assert.deepEqual(outcomes, [0, 'not_applied', 1, 2, 'not_applied', 'not_applied', 3, 4, 'not_applied', 5]);
});

test('large arrays are split, also for a proxy with a lower limit', async (t) => {
  const sizes: number[] = [];
  let bytesMax = Infinity;
  const { url } = await standIn(t, async (request, response) => {
    const body = await text(request);
    if (body.length > bytesMax) return response.writeHead(413).end();
    const { records } = JSON.parse(body) as { records: { value: string }[] };
    sizes.push(records.length);
    return response.end(JSON.stringify({ results: records.map(({ value }) => ({ ...RECEIPT, offset: parseInt(value) })) }));
  });
  const sizesOf = async (count: number, length: number): Promise<number[]> => {
    const receipts = await connect({ gateways: [url] }).publish('t', numbers(count).map((at) => ({ value: String(at).padEnd(length) })));
    assert.deepEqual(receipts.map(({ offset }) => offset), numbers(count));
    return sizes.splice(0);
  };
  assert.deepEqual(await sizesOf(10_001, 0), [10_000, 1]);
  assert.deepEqual(await sizesOf(3, 499_900), [2, 1]);
  assert.deepEqual(await sizesOf(2, 500_000), [1, 1]);
  bytesMax = 2_500;
  assert.deepEqual(await sizesOf(4, 1_000), [2, 2]);
});

test('more unavailable topics than turns delay no other', async (t) => {
  const { url } = await standIn(t, (request, response) => request.url?.includes('healthy') && response.end(JSON.stringify({ results: [RECEIPT] })));
  const [stop, shared] = [new AbortController(), connect({ gateways: [url], timeoutMs: 2 ** 30 })];
  const waiting = Promise.allSettled(numbers(65).map((at) => shared.publish(`dead-${at}`, { value: '' }, { signal: stop.signal })));
  await shared.publish('healthy', { value: '' });
  stop.abort();
  await waiting;
});

test('partition of a message is the one that the gateway chooses', async () => {
  await client.createTopic('spread', { partitions: 5 });
  const messages = numbers(30).map((at): Message => ({ value: '', id: messageId(`${at}`), key: [null, `é${at}`, Buffer.from([255, at])][at % 3] }));
  const receipts = await client.publish('spread', messages);
  assert.deepEqual(messages.map((message) => partitionOf(encode(message), 5)), receipts.map(({ partition }) => partition));
});

test('topics are created and described, and keys read, below a path', async (t) => {
  const { url } = await standIn(t, (request, response) => {
    const { method, headers } = request;
    const path = request.url?.replace(/^\/below\//, '/') ?? '';
    assert.notEqual(path, request.url);
    request.pipe(forward(`${gateways[0] ?? ''}${path}`, { method, headers, ca }, (answer) => answer.pipe(response.writeHead(answer.statusCode ?? 0, answer.headers))));
  });
  const below = connect({ gateways: [`${url}/below/`] });
  await below.ping();
  const create = async (): Promise<boolean> => (await below.createTopic('prices', { partitions: 2, storage: 'compacted' })).created;
  assert.deepEqual([await create(), await create()], [true, false]);
  assert.equal((await below.describeTopic('prices')).partition_list.length, 2);
  await below.publish('prices', [{ key: '../ä b', json: 3 }, { key: 'gone', value: null }]);
  assert.deepEqual([(await below.get('prices', '../ä b'))?.json(), await below.get('prices', 'gone')], [3, null]);
  await assert.rejects(below.get('missing', 'a'), { code: 'QRT-040A' });
});

test('get gives no wrong answer behind a proxy that changes the path', async (t) => {
  let change = (path: string): string => encodeURI(posix.normalize(decodeURIComponent(path)));
  const { url } = await standIn(t, ({ url = '', headers }, response) => {
    const path = change(url);
    forward(gateways[0] ?? '', { path, headers, ca }, (answer) => answer.pipe(response.writeHead(answer.statusCode ?? 0, answer.headers))).end();
  });
  const changed = ['a/b', '/etc/x', 'x/../b', '/b', 'x/../none', './none', '/none', '.', '..', '../records', '../../other/keys/b'];
  for (const topic of ['paths', 'other']) {
    await client.createTopic(topic, { storage: 'compacted' });
    await client.publish(topic, ['b', ...changed].map((key) => ({ key, value: key })));
  }
  const proxied = connect({ gateways: [url] });
  for (const key of changed) {
    await assert.rejects(proxied.get('paths', key), { code: 'EPROTO', message: /another key or path/ }, key);
    assert.equal((await connect({ gateways: [url, ...gateways] }).get('paths', key))?.text(), key);
  }
  assert.deepEqual([(await proxied.get('paths', 'b'))?.text(), await proxied.get('paths', 'none'), await client.get('paths', '/c')], ['b', null, null]);
  change = encodeURI;
  await assert.rejects(proxied.get('paths', 'b'), /%70aths/);
});

test('null is not set, also in settings and for TypeScript', async () => {
  await client.createTopic('nulls', { partitions: null, dedup_ids_max: 'none' }, { signal: null });
  await client.publish('nulls', { json: 1, partition: null, ttlMs: null, delayMs: null, headers: null }, { ack: null });
  await new Client({ gateways, token, ca, tokenFile: null }).createTopic('nulls', null);
  assert.equal((await take(1, client.subscribe('nulls', { from: 'earliest', after: null })))[0]?.json(), 1);
  const stop = new AbortController();
  await client.run('nulls', ['nulls'], () => stop.abort(), { parallel: null, settings: { dead_letter: null }, signal: stop.signal });
});

test('text fits into a request if its bytes do', async () => {
  await client.createTopic('escaped');
  const value = '\x01'.repeat(900_000);
  await client.publish('escaped', { value });
  assert((await take(1, client.subscribe('escaped', { from: 'earliest' })))[0]?.text() === value);
  const texts = [value.slice(0, 16_384), value.slice(0, 16_385), 'é'.repeat(16_385)];
  assert.deepEqual(texts.map((value) => encode({ value }).json.includes('value_base64')), [false, true, false]);
});

test('source of a token without a known end is asked again after a minute', async (t) => {
  t.mock.timers.enable({ apis: ['Date'] });
  let asked = 0;
  const credentials = new Credentials({ ca, token: () => `token-${++asked}` }, 60_000, (message) => assert.fail(message));
  for (const [ms, expected] of [[0, 1], [59_999, 1], [1, 2]] as const) {
    t.mock.timers.tick(ms);
    await credentials.token();
    await setImmediate();
    assert.equal(await credentials.token(), `token-${expected}`);
  }
});

test('token is read again, and its end interrupts no job', async () => {
  await client.createTopic('renewed');
  await client.publish('renewed', { json: 0 });
  const [second] = await expiringToken(3_600);
  const [first, expiry] = await expiringToken(10);
  const file = `${tokenFile}-renewed`;
  writeFileSync(file, first);
  const renewing = connect({ token: undefined, tokenFile: file });
  const [stop, connected] = [new AbortController(), new EventEmitter()];
  const reading = take(2, renewing.subscribe('renewed', { from: 'earliest', onConnect: () => connected.emit('subscriber') }));
  await once(connected, 'subscriber');
  const handler = async ({ signal }: Job): Promise<void> => {
    writeFileSync(file, second);
    // The gateway has ended the subscription, and so would have ended this connection.
    await once(connected, 'subscriber');
    assert(Date.now() >= expiry);
    await renewing.publish('renewed', { json: 1 });
    stop.abort(signal.aborted);
  };
  await renewing.run('renewed', ['renewed'], handler, { signal: stop.signal });
  assert.deepEqual([stop.signal.reason, (await reading).map((record) => record.json())], [false, [0, 1]]);
});

test('token function is asked after a refusal or its failure, and not for each call', async () => {
  const answers = [new Error('the provider is away'), 'withdrawn', token];
  const asking = connect({ token: () => (answers[0] instanceof Error ? Promise.reject(answers.shift() as Error) : (answers.shift() as string)) });
  await Promise.all([asking.ping(), asking.ping()]);
  await asking.ping();
  assert.deepEqual(answers, []);
  let asked = 0;
  await assert.rejects(connect({ token: () => `wrong-${++asked}` }).ping(), { retryable: false, message: /token is unknown/ });
  assert.equal(asked, 2);
});

test('refusals that can pass end no call, subscription or worker', async (t) => {
  const unknownKey = JSON.stringify({ status: 401, code: 'QRT-0202', detail: 'unknown key', retryable: true, outcome: 'not_applied' });
  let refusals = 0;
  const { url } = await standIn(t, (_, response) => {
    refusals++;
    response.writeHead(401, { 'content-type': 'application/problem+json' }).end(unknownKey);
  });
  const refused = connect({ gateways: [url], token: () => token });

  for (const start of [
    (signal: AbortSignal): Promise<unknown> => refused.ping({ signal }),
    (signal: AbortSignal): Promise<unknown> => refused.subscribe('any', { signal }).next(),
    (signal: AbortSignal): Promise<unknown> => refused.run('any', ['any'], () => undefined, { signal }),
  ]) {
    const stop = new AbortController();
    const ended = start(stop.signal).catch((error: unknown) => assert.equal(error, stop.signal.reason));
    const wanted = refusals + 3;
    while (refusals < wanted) await Promise.race([ended, sleep(10)]);
    stop.abort();
    await ended;
  }
});

test('call is repeated after the status 408 of a proxy', async (t) => {
  const statuses = [408, 200];
  const { url } = await standIn(t, (_, response) => response.writeHead(statuses.shift() ?? 500).end('{}'));

  await connect({ gateways: [url] }).ping();

  assert.deepEqual(statuses, []);
});

test('missing token file is no final error', async () => {
  const file = `${tokenFile}-missing`;
  writeFileSync(file, token);
  const credentials = new Credentials({ tokenFile: file }, 60_000, () => undefined);
  rmSync(file);

  credentials.refuse(token);

  await assert.rejects(credentials.token(), { code: 'ETOKEN', retryable: true });
});

test('worker repeats a renewal whose refusal can pass', { timeout: 60_000 }, async (t) => {
  const refusal = { type: 'error', request_id: 'renew', error: { code: 'UNAUTHORIZED', message: 'unknown key' }, retryable: true };
  const stop = new AbortController();
  let current = 'old';
  /** The join, and then the renewals. */
  let requests = 0;
  const { url, server } = await standIn(t, () => undefined);
  server.on('upgrade', (_, socket: Duplex) => {
    current = 'new';
    socket.on('data', (frame: Buffer) => frame[0] === 0x81 && requests++);
    serveSocket(socket, [{ type: 'ack', lease_ms: 600_000 }], (write) => (requests > 2 ? stop.abort() : write(refusal)));
  });
  const expiring = (): string => `head.${Buffer.from('{"exp":1}').toString('base64url')}.${current}`;

  await connect({ gateways: [url], token: expiring }).run('any', ['any'], () => undefined, { signal: stop.signal });
});

test('batch beside a backlog waits for the jobs that come after the reply to its answers', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  t.mock.method(performance, 'now', () => 0);
  const messages = new PassThrough({ objectMode: true });
  const receive = async (...received: object[]): Promise<void> => {
    for (const message of received) messages.write(message);
    // A batch starts in a later turn than the one in which its jobs arrive.
    await setImmediate().then(() => setImmediate());
  };
  const job = (receipt: string): object => ({ ...JOB, receipt });
  const batches: string[][] = [];
  const handlers = new EventEmitter();
  const member = new Member({ credentials: {} } as never, {
    group: 'any',
    slots: 3,
    batchWaitMs: 0,
    starts: { next: () => Promise.resolve() } as never,
    async attempt(_, jobs) {
      if (batches.push(jobs.map(({ delivery }) => delivery.receipt)) === 1) await once(handlers, 'finish');
      return jobs.map(({ delivery }) => ({ delivery, kind: 'ack' }));
    },
  }, 0, undefined);
  const socket = { send: () => undefined, ping: () => undefined };
  const serving = member.serve({ socket, messages, reply: { lease_ms: 600_000 } } as never);

  await receive(job('first'));
  await receive(job('second'), job('third'));
  handlers.emit('finish');
  await receive();
  await receive({ type: 'ack', request_id: 'first' });
  await receive(job('replacement'));

  await receive({ type: 'ack', request_id: 'second' });
  messages.end();
  await serving;
  await member.close();
  assert.deepEqual(batches, [['first'], ['second', 'third', 'replacement']]);
});

test('headers may be pairs, and forwarded ones replace none of the client', async () => {
  await client.createTopic('paired');
  const forwarded = { 'quorate-expires': '1', 'quorate-deliver-at': '1' };
  const given: Message['headers'][] = [new Map([['a', 'b']]), new Headers({ a: 'b' }), [['a', 'b'], ['a', null]]];
  await client.publish('paired', [...given.map((headers) => ({ value: '', headers })), { value: '', headers: forwarded, ttlMs: 2e6, delayMs: 1e6 }]);
  const headers = (await take(4, client.subscribe('paired', { from: 'earliest' }))).map(({ headers }) => headers);
  assert.deepEqual(Object.values(headers.pop() ?? {}).map((time) => Number(time) > Date.now() * 1000), [true, true]);
  assert.deepEqual(headers, [{ a: 'b' }, { a: 'b' }, { a: ['b', null] }]);
  await assert.rejects(client.publish('paired', { value: '', headers: forwarded, delayMs: 1e6 }), /expires before it is due/);
});

test('unknown option gives one warning, and a failing onWarning ends nothing', async () => {
  await client.createTopic('warned');
  const warnings: string[] = [];
  const onWarning = ({ message }: Error): never => {
    warnings.push(message);
    throw new Error('no logger');
  };
  const [warned, fallback] = [connect({ onWarning }), new Promise<Error>((resolve) => process.once('warning', resolve))];
  for (const json of numbers(2)) await warned.publish('warned', { json }, { colour: 'red', ack: null } as never);
  assert.deepEqual(warnings, ['`colour` is no option of publish, and is ignored; the options are ack, signal']);
  assert.match(String(await fallback), /colour.*no logger/);
});

test('request with the messages of one call is in the trace of that call', async (t) => {
  await createTopic('traced', { partitions: 1 });
  const caller = new AsyncLocalStorage<string>();
  const traceOf = (digit = 'f'): string => `00-${digit.repeat(32)}-${'6'.repeat(16)}-01`;
  const { request } = https;
  // As the instrumentation of a tracing library does.
  const traced = t.mock.method(https, 'request', (...given: Parameters<typeof request>) => request(...given).setHeader('traceparent', traceOf(caller.getStore())));
  syncBuiltinESMExports();
  const { url } = await standIn(t, (_, response) => response.destroy());
  const retrying = connect({ gateways: [url, ...gateways] });

  // An atomic batch shares no request, so these calls wait in one queue and each has its own.
  await Promise.all([
    caller.run('1', () => retrying.publish('traced', { value: '1' })),
    caller.run('2', () => retrying.publishAtomic('traced', [{ value: '2' }, { value: '2' }])),
    caller.run('3', () => retrying.publish('traced', [{ value: '3' }, { value: '3' }])),
  ]);
  traced.mock.restore();
  syncBuiltinESMExports();

  const records = await take(5, client.subscribe('traced', { from: 'earliest' }));
  assert.deepEqual(records.map(({ headers }) => headers.traceparent), records.map((record) => traceOf(record.text())));
});

test('token function runs in the context of a caller, also for a shared request', async () => {
  await createTopic('contexts');
  const caller = new AsyncLocalStorage<string>();

  for (const calls of [1, 2]) {
    const own = connect({ token: () => caller.getStore() ?? 'unknown' });
    await caller.run(token, () => Promise.all(numbers(calls).map(() => own.publish('contexts', { value: '' }))));
  }
});

test('shared request is in the trace of no caller, and gives its own to no message', async (t) => {
  await createTopic('untraced', { partitions: 1 });
  const [caller, callers, { request }] = [new AsyncLocalStorage(), new Set(), https];
  // As the instrumentation of a tracing library does.
  const traced = t.mock.method(https, 'request', (...given: Parameters<typeof request>) => {
    callers.add(caller.getStore());
    return request(...given).setHeader('traceparent', `00-${'5'.repeat(32)}-${'6'.repeat(16)}-01`);
  });
  syncBuiltinESMExports();

  await Promise.all(['a', 'b'].map((value) => caller.run(value, () => client.publish('untraced', { value }))));
  traced.mock.restore();
  syncBuiltinESMExports();

  assert.deepEqual([...callers], [undefined]);
  assert.deepEqual((await take(2, client.subscribe('untraced', { from: 'earliest' }))).map(({ headers }) => headers), [{}, {}]);
});

test('CommonJS build fails over in another context, as under Jest', { timeout: 60_000 }, async () => {
  const fakeTimers = { setTimeout: () => ({ unref: () => undefined }), clearTimeout: () => undefined };
  const context = createContext({ process, Buffer, URL, URLSearchParams, AbortController, performance, ...fakeTimers });
  const [require, modules] = [createRequire(import.meta.url), new Map<string, object>()];
  const load = (name: string): unknown => {
    if (name.startsWith('node:')) return require(name);
    const exports = modules.get(name) ?? {};
    if (modules.has(name)) return exports;
    modules.set(name, exports);
    const source = readFileSync(packageFile(`commonjs/${name}`), 'utf8');
    (runInContext(`(exports, require) => {${source}\n}`, context) as (...given: unknown[]) => void)(exports, load);
    return exports;
  };
  const closed = createServer().listen(0, '127.0.0.1');
  await once(closed, 'listening');
  const down = `https://127.0.0.1:${(closed.address() as AddressInfo).port}`;
  await once(closed.close(), 'close');
  const foreign = load('./index.js') as typeof import('quorate');
  await new foreign.Client({ gateways: [down, ...gateways], token, ca: [ca] }).ping();
  assert.equal((require('quorate') as typeof import('quorate')).Reject, Reject);
});

test('errors name the cause and never the token', async (t) => {
  const proxy = await standIn(t, (request, response) => response.writeHead(400).end(inspect(request.headers)));
  const message = { value: 'x' };
  await createTopic('errors');
  const failures: [() => unknown, RegExp][] = [
    [() => client.publish('missing', message), /no topic missing.*QRT-040A/],
    [() => client.subscribe('missing').next(), /no topic missing/],
    [() => client.subscribe('errors', { after: 'x' }).next(), /not a position/],
    [() => client.publish('errors', { value: 'x'.repeat(5 << 20) }), /larger than 4194304 bytes/],
    [() => client.publish('errors', { value: 'x', id: '7' }), /must be a UUID/],
    [() => client.publish('errors', { json: undefined }), /either `value` or `json`/],
    [() => client.publish('errors', { value: {} } as never), /must be a string, a Uint8Array/],
    [() => client.publish('errors', { value: new Uint16Array(1) } as never), /not Uint16Array/],
    [() => client.get('errors', new Uint16Array(1) as never), /not Uint16Array/],
    [() => client.get('errors', '🍏'.slice(0, 1)), /half of a surrogate pair/],
    [() => client.subscribe('errors', { after: '' }), /`after` is empty/],
    [() => client.publish('errors', { value: '', ttl: 5 } as never), /no other fields/],
    [() => client.publish('errors', { value: '', ttlMs: NaN }), /ttlMs is NaN/],
    [() => client.publish('errors', message, { id: messageId('1') } as never), /use `id` in the message/],
    [() => client.publish('errors', message, { jobId: '1' } as never), /use `id` in the message/],
    [() => client.publish('errors', message, { expect_newest: 1 } as never), /has no such option/],
    [() => client.publish('errors', message, { expect_end: 1 } as never), /in the options of publishAtomic/],
    [() => client.publish('errors', [message], { atomic: true } as never), /call `publishAtomic`/],
    [() => client.publishAtomic('errors', []), /at least one message/],
    [() => client.publishAtomic('errors', [message], { expectEnd: NaN }), /must be a whole number/],
    [() => client.publishAtomic('errors', [{ value: '' }, { value: '', id: messageId('1') }]), /or none/],
    [() => client.publish('errors', message, { signal: new AbortController() } as never), /must be an AbortSignal/],
    [() => client.publish('errors', 'x' as never), /must be a plain object/],
    [() => client.publish(undefined as never, message), /name of a topic must be a string/],
    [() => client.publish('errors', { value: '', partition: NaN }), /whole number from 0, not NaN/],
    [() => client.publish('errors', { value: '', delayMs: new Date() } as never), /must be a number, not Date/],
    [() => client.publish('errors', { value: '', headers: ['ab'] } as never), /pairs of a name and a value/],
    [() => client.publish('errors', { value: '🍏'.slice(0, 1) }), /value has half of a surrogate pair/],
    [() => client.publish('errors', { json: Promise.resolve(1) }), /is a Promise/],
    [() => client.subscribe('errors', { start: 'earliest' } as never), /use `from` in .*the options of subscribe/],
    [() => client.subscribe('errors', (() => 0) as never), /must be a plain object, not Function/],
    [() => client.subscribe('errors', { after: '0:7,0:1,1:1', partition: 1 }), /other partitions than 1/],
    [() => client.run('g', ['errors'], () => 0, { order: 'none' } as never), /use `order` in the `settings` of run/],
    [() => client.run('g', ['errors'], () => 0, { concurrency: 2 } as never), /use `parallel`/],
    [() => client.run('g', 'errors' as never, () => 0), /an array of strings/],
    [() => client.run('g', ['errors'], function* () { yield; }), /is a generator/],
    [() => client.run('g', ['errors'], () => 0, { handleTimeoutMs: 1 } as never), /use `handle_timeout_ms` in the `settings`/],
    [() => client.publishAtomic('errors', [message], { expectedEnd: 7 } as never), /use `expectEnd`/],
    [() => connect({ servers: gateways } as never), /use `gateways`/],
    [() => connect({ token: [token] } as never), /must be a string or a function, not Array/],
    [() => connect({ token: undefined, tokenFile: token }), /cannot read the file that `tokenFile` names/],
    [() => new Retry('', 100 * 365 * 86_400_000 + 1), /delayMs is/],
    [() => client.run('g', ['errors'], () => 0, { parallel: 1001 }), /from 1 to 1000/],
    [() => client.run('g', ['errors'], {} as never), /must be a function/],
    [() => connect({ token: `${token}x` }).publish('errors', message), /token is unknown/],
    [() => connect({ token: `${token}x` }).run('g', ['errors'], () => 0), /token is unknown/],
    [() => connect({ ca: undefined }).publish('errors', message), /TLS: .*pass the cluster's CA/],
    [() => connect({ gateways: [proxy.url] }).publish('errors', message), /status 400/],
    [() => connect({ ca: ready.ca_file }), /not its path/],
    [() => connect({ token: `${token}\nx` }), /one word/],
    [() => connect({ gateways: [`https://a:${token}@localhost`] }), /without a user/],
    [() => connect({ timeoutMs: 2 ** 31 }), /timeoutMs is/],
    [() => new Client(), /no gateway/],
    [() => new Client({ gateways }), /no credentials/],
  ];
  const everything = { showHidden: true, depth: null };
  for (const [fail, cause] of failures) {
    await assert.rejects(Promise.resolve().then(fail), (error) => {
      assert.match(String(error), cause);
      return !inspect(error, everything).includes(token);
    });
  }
  assert(!inspect(client, everything).includes(token));
  const [cert, key] = [readFileSync(ready.cert_file), readFileSync(ready.key_file)];
  assert.equal((await new Client({ gateways, ca, cert, key }).publish('errors', message)).offset, 0);
});

test('subscription continues after a position, or reports a gap', async () => {
  await createTopic('resumed');
  await client.publish('resumed', numbers(4).map((json) => ({ json })));
  const [first] = await take(1, client.subscribe('resumed', { from: new Date(0) }));
  const after = first?.position;
  assert.equal((await take(1, client.subscribe('resumed', { after })))[0]?.json(), 1);
  await call('DELETE', '/v1/topics/resumed/records?before=offset:3');
  await assert.rejects(client.subscribe('resumed', { after }).next(), GapError);
  const [gaps, stop] = [[] as string[], new AbortController()];
  const records = client.subscribe('resumed', { after, onGap: (gap) => gaps.push(gap.message), signal: stop.signal });
  assert.equal((await records.next()).value?.json(), 3);
  assert.deepEqual(gaps, ['resumed/0 lacks the offsets 1 to 2: retention']);
  const waiting = records.next();
  stop.abort('enough');
  await assert.rejects(waiting, (reason) => reason === 'enough');
});

test('return and throw end a subscription that waits', async (t) => {
  const streams = new EventEmitter();
  const { url } = await standIn(t, (_, response) => response.write('id: 0:0\n\n', () => streams.emit('open', response)));
  for (const throws of [false, true]) {
    const records = connect({ gateways: [url] }).subscribe('t');
    const waiting = records.next();
    const [stream] = (await once(streams, 'open')) as [ServerResponse];
    await Promise.all([once(stream, 'close'), throws ? assert.rejects(records.throw(new Error('left')), /left/) : records.return()]);
    assert.deepEqual(await waiting, { done: true, value: undefined });
  }
});

test('subscription outlasts a proxy that answers 404', async (t) => {
  const answers = ['id: 0:0\n\n', undefined, undefined, 'id: 0:1\ndata: {"value":"7"}\n\n'];
  const { url } = await standIn(t, (_, response) => response.writeHead(answers[0] ? 200 : 404).end(answers.shift()));
  assert.equal((await take(1, connect({ gateways: [url] }).subscribe('t')))[0]?.json(), 7);
});

test('position beyond the end is an error', async () => {
  await createTopic('shortened');
  await client.publish('shortened', { json: 0 });
  const [last] = await take(1, client.subscribe('shortened', { from: 'earliest' }));
  const after = last?.position.replace(/:1(?=\D*$)/, ':2');
  await assert.rejects(client.subscribe('shortened', { after }).next(), { code: 'QRT-0602', retryable: false });
});

test('calls and streams leave a gateway that is behind', async (t) => {
  await createTopic('moved');
  const problem = JSON.stringify({ status: 503, code: 'QRT-0205', detail: 'behind', retryable: true, outcome: 'not_applied' });
  const { url } = await standIn(t, (request, response) => {
    if (request.method === 'POST') return response.writeHead(503, { 'content-type': 'application/problem+json' }).end(problem);
    return response.end(`id: 0:0\n\nevent: failed\ndata: ${problem}\n\n`);
  });
  const moving = (): Client => connect({ gateways: [url, ...gateways] });
  await moving().publish('moved', { json: 7 });
  assert.equal((await take(1, moving().subscribe('moved')))[0]?.json(), 7);
});

test('subscriber that does not read holds the gateway back', async (t) => {
  const event = `id: 0:1\ndata: ${JSON.stringify({ value: 'x'.repeat(1 << 16) })}\n\n`;
  let [sent, stream] = [0, undefined as ServerResponse | undefined];
  const { url } = await standIn(t, async (_, response) => {
    for (stream = response; ++sent < 1_000; ) if (!response.write(event)) await once(response, 'drain');
  });
  const records = connect({ gateways: [url] }).subscribe('t');
  await records.next();
  // Gives a reader without back-pressure the time to show. The kernel buffers some megabytes.
  await sleep(500);
  assert(stream && sent < 500, `${sent} events of 64 KiB`);
  await Promise.all([once(stream, 'close'), records.return()]);
});

test('first record of a connection may take longer than an attempt', async (t) => {
  const slow = await standIn(t, async (_request, response) => {
    response.write('id: 0:1\ndata: {"value":"');
    for (let part = 0; part < 40; part++) response.write(await sleep(100, 'x'));
    response.write('"}\n\n');
  });

  const [record] = await take(1, connect({ gateways: [slow.url], timeoutMs: 9_000 }).subscribe('slow'));

  assert.equal(record?.text().length, 40);
});

test('stream fails after 45 s of silence, not of a busy reader', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const stream = new PassThrough();
  const reading = chunks(stream);
  stream.write('a');
  await reading.next();
  t.mock.timers.tick(60_000);
  const next = reading.next();
  await setImmediate();
  for (let ms = 0; ms < 44_999; ms++) t.mock.timers.tick(1);
  assert(!stream.destroyed);
  t.mock.timers.tick(1);
  await assert.rejects(next, { code: 'ETIMEDOUT' });
});

test('frames of every length are read from chunks of any size', async () => {
  const heads = [[0x89, 0], [0x01, 125], [0, 126, 0, 126], [0x80, 127, 0, 0, 0, 0, 0, 1, 0, 0]];
  const lengths = [0, 125, 126, 65_536];
  const bytes = Buffer.concat(heads.flatMap((head, at) => [Buffer.from(head), Buffer.alloc(lengths[at] ?? 0)]));
  for (const cuts of [[], numbers(300)]) {
    const parts = [0, ...cuts].map((from, at) => bytes.subarray(from, cuts[at]));
    const read = await take(5, frames(Readable.from(parts)));
    const expected = [[9, true, 0], [1, false, 125], [0, false, 126], [0, true, 65_536]];
    assert.deepEqual(read.map(({ opcode, isLast, payload }) => [opcode, isLast, payload.length]), expected);
  }
});

test('parallel handlers keep partition order through failures', async () => {
  await createTopic('ordered', { partitions: 2 });
  await client.publish('ordered', numbers(12).map((json) => ({ json, partition: json % 2 })));
  const [seen, first] = [[[], []] as string[][], new EventEmitter()];
  const bothRun = once(first, 'second');
  let started = 0;
  const handler = async ({ partition, offset, attempt }: Job): Promise<void> => {
    seen[partition]?.push(`${offset}#${attempt}`);
    if (++started === 2) first.emit('second');
    await bothRun;
    if (offset === 1 && attempt === 1) throw new Error(`\ud800${'x'.repeat(5 << 20)}`);
    if (offset === 3) throw new Reject('no order');
  };
  await consume('ordered', 10, handler, { parallel: 8, settings: { retry_backoff_ms: 20 } });
  assert.deepEqual(seen, Array(2).fill(['0#1', '1#1', '1#2', '2#1', '3#1', '4#1', '5#1']));
  const { partitions } = JSON.parse(await call('GET', '/v1/groups/ordered')) as { partitions: { lag: number }[] };
  assert.deepEqual(partitions.map(({ lag }) => lag), [0, 0]);
});

test('abort charges no attempt, and typos get a warning', async () => {
  await createTopic('stopped');
  await client.publish('stopped', { value: 'job' });
  const [stop, warnings] = [new AbortController(), [] as string[]];
  const settings = { order: 'none', retry_attempts_max: 1 } as const;
  const handler = (): Promise<void> => {
    stop.abort();
    return sleep(1, undefined, { signal: stop.signal });
  };
  const member = connect({ onWarning: ({ message }) => warnings.push(message) });
  await member.run('stopped', ['stopped', 'stoped'], handler, { settings, signal: stop.signal });
  assert.match(warnings.join('\n'), /^group stopped: there is no topic stoped.*$/);
  assert.equal((await consume('stopped', 1))[0]?.attempt, 1);
});

test('unfinished work ends the run, and its job stays', async () => {
  await createTopic('generated');
  await client.publish('generated', { value: 'job' });
  const handlers: [(job: Job) => unknown, RegExp][] = [
    [() => (function* () { yield; })(), /is a generator/],
    [() => execFile('true'), /a running process/],
    [() => new Worker('', { eval: true }), /a running thread/],
    [() => new PassThrough().pipe(new PassThrough()), /an unfinished pipe/],
    [() => [execFile('true')], /a running process/],
    [(_, done?: () => void) => done?.(), /gets no callback/],
  ];

  for (const [handler, mistake] of handlers) {
    await assert.rejects(client.run('generated', ['generated'], handler, { settings: { retry_attempts_max: 1 } }), mistake);
  }
  assert.equal((await consume('generated', 1))[0]?.attempt, 1);
});

/** Runs `count` new jobs. Unlike `consume`, it shows `run` the handler's parameters and result. */
async function runJobs(name: string, count: number, handler: (job: Job) => unknown): Promise<void> {
  await createTopic(name, { partitions: 1 });
  await client.publish(name, numbers(count).map((json) => ({ json })));

  const stop = new AbortController();
  const stopping = (job: Job): unknown => {
    if (job.offset === count - 1) stop.abort();
    return handler(job);
  };
  Object.defineProperty(stopping, 'length', { value: handler.length });
  await client.run(name, [name], stopping, { signal: stop.signal });

  assert.match(await call('GET', `/v1/groups/${name}`), /"lag":0/);
}

test('handler that has done its work is not refused', async (t) => {
  const timer = setTimeout(() => 0, 600_000).unref();
  const child = execFile('cat');
  t.after(() => child.kill());
  const handlers: Record<string, (job: Job, extra?: unknown) => unknown> = {
    'optional-parameter': (_, extra) => Promise.resolve(extra),
    'optional-with-array': (_, extra) => [Promise.resolve(extra)],
    'optional-with-thenable': (_, extra) => ({ then: (ok: (value: unknown) => void) => ok(extra) }),
    'watchdog': () => setImmediate().then(() => timer.refresh()),
    'array-of-timers': () => [timer],
    'map-of-timers': (job) => new Map().set(job.offset, timer),
    'set-of-processes': () => new Set().add(child),
  };

  for (const [name, handler] of Object.entries(handlers)) {
    await t.test(name, () => runJobs(name, 2, handler));
  }
});

test('returned state is not walked for each job', async (t) => {
  let looks = 0;
  const watched = { get then(): number { return looks++; } };
  const values = [...numbers(5_000), watched];
  const states = {
    array: values,
    set: new Set(values),
    map: new Map(values.entries()),
    object: { ...Object.fromEntries(values.entries()), get last(): number { return looks++; } },
  };

  for (const [kind, state] of Object.entries(states)) {
    await t.test(kind, async () => {
      await runJobs(`state-${kind}`, 3, ({ offset }) => {
        if (offset === 1) looks = 0;
        return state;
      });
      assert.equal(looks, 0);
    });
  }
});

test('promise is awaited anywhere in a returned collection', async () => {
  const reused = new Map<string, unknown>([['plain', 0]]);
  const collections: Record<string, (work: unknown) => unknown> = {
    array: (work) => [...numbers(5_000), [work]],
    set: (work) => new Set([...numbers(5_000), work]),
    reused: (work) => reused.set('work', [work]),
    object: (work) => ({ plain: 0, work }),
  };

  for (const [kind, collect] of Object.entries(collections)) {
    const seen: string[] = [];
    await runJobs(`awaited-${kind}`, 3, ({ offset, attempt }) => {
      seen.push(`${offset}#${attempt}`);
      return collect(offset === 1 && attempt === 1 ? Promise.reject(new Retry(1)) : undefined);
    });
    assert.deepEqual(seen, ['0#1', '1#1', '1#2', '2#1'], kind);
  }
});

test('returned Retry and Reject count as thrown', async () => {
  await createTopic('returned');
  await client.publish('returned', { value: 'job' });
  const stop = new AbortController();
  const handler = ({ attempt }: Job): Error => (attempt === 1 ? new Retry(1) : (stop.abort(), new Reject('given up')));

  await client.run('returned', ['returned'], handler, { signal: stop.signal });

  // In partition order, the gateway confirms a failure before it is stored.
  const describe = (): Promise<string> => call('GET', '/v1/groups/returned');
  while (!(await describe()).includes('"members":[]')) await sleep(20);
  assert.match(await describe(), /"aside":1/);
  assert.equal(new Retry(60_000).delayMs, 60_000);
});

test('message that would be lost is refused, and not sent', async (t) => {
  let requests = 0;
  const { url } = await standIn(t, (_, response) => {
    requests++;
    response.end(JSON.stringify({ results: [RECEIPT] }));
  });
  const sender = connect({ gateways: [url] });
  const fiftyYearsMs = 50 * 365 * 86_400_000;
  const mistakes: [object, RegExp][] = [
    [{ delayMs: fiftyYearsMs + 1 }, /more than fifty years/],
    [{ delayMs: 2, ttlMs: 2 }, /would expire before it is due/],
    [{ id: messageId('') }, /that of the empty name/],
  ];

  for (const [fields, expected] of mistakes) {
    await assert.rejects(sender.publish('t', [{ json: 0 }, { json: 1, ...fields }]), expected);
    await assert.rejects(sender.publishAtomic('t', [{ json: 1, ...fields }]), expected);
  }
  for (const expectNewest of [undefined, null]) {
    await assert.rejects(sender.publish('t', { json: 1 }, { expectNewest } as never), /has no such option/);
  }
  assert.throws(() => new Retry(Date.now()), /more than fifty years/);
  assert.equal(requests, 0);

  await sender.publish('t', { json: 1, delayMs: fiftyYearsMs, ttlMs: fiftyYearsMs + 1 });
});

test('flush waits for earlier calls, and throws their failure', async (t) => {
  const { url } = await standIn(t, ({ url = '' }, response) => url.includes('never') || response.end(JSON.stringify({ results: [RECEIPT] })));
  const sender = connect({ gateways: [url] });
  const stop = new AbortController();
  let receipts = 0;

  for (const topic of ['a', 'b']) void sender.publish(topic, { value: '' }).then(() => receipts++);
  const flushing = sender.flush();
  const later = sender.publish('never', { value: '' }, { signal: stop.signal });
  await flushing;
  assert.equal(receipts, 2);

  const failing = [later, sender.flush(), sender.flush()];
  stop.abort(new Error('given up'));
  await Promise.all(failing.map((each) => assert.rejects(each, /given up/)));
  await sender.flush();

  await assert.rejects(sender.publish('a', {} as never));
  await assert.rejects(sender.flush({ signal: stop.signal }), /given up/);
  await assert.rejects(sender.flush(), /either `value` or `json`/);
});

test('blocked event loop does not use up the default time', async (t) => {
  let requests = 0;
  const { url } = await standIn(t, ({ method }, response) => {
    if (method === 'POST' && ++requests === 1) t.mock.timers.tick(36_000);
    response.end(JSON.stringify({ results: [RECEIPT], partitions: 1 }));
  });
  t.mock.timers.enable({ apis: ['setTimeout'] });

  const publishing = connect({ gateways: [url], timeoutMs: undefined }).publish('t', { value: '' });
  t.mock.timers.tick(36_000);
  await publishing;

  assert.equal(requests, 1);
});

test('handlers start in order, with a turn after one that blocks', async () => {
  // Messages that never get their receipts must not stop the handlers.
  const starts = new HandlerStarts(() => new Promise(() => undefined));
  const events: unknown[] = [];
  const handle = async (number: number): Promise<void> => {
    await starts.next();
    events.push(number);
    if (number > 1) return;
    setTimeout(() => events.push('turn'));
    block(number === 0 ? 6 : 101);
  };

  await Promise.all(numbers(67).map(handle));

  assert.deepEqual(events, [0, 'turn', 1, 'turn', ...numbers(67).slice(2)]);
});

test('wait for other handlers does not count against the limit', async () => {
  await createTopic('queued', { partitions: 1 });
  await client.publish('queued', numbers(60).map((json) => ({ json })));

  const jobs = await consume('queued', 60, () => block(80), { parallel: 60, settings: { order: 'none', handle_timeout_ms: 3_000 } });

  assert.deepEqual(jobs.map(({ attempt }) => attempt), Array(60).fill(1));
});

test('time on a narrow link does not count against the limit', async (t) => {
  await createTopic('narrow', { partitions: 1 });
  await client.publish('narrow', numbers(4).map(() => ({ value: 'x'.repeat(50_000) })));
  const { hostname: host, port } = new URL(gateways[0] ?? '');
  const relay = createServer((near) => {
    const far = createConnection({ host, port: Number(port) });
    near.on('error', () => far.destroy()).pipe(far);
    const trickle = async (): Promise<void> => {
      for await (const chunk of far as AsyncIterable<Buffer>) {
        for (let at = 0; at < chunk.length; at += 2_000) await sleep(50, near.write(chunk.subarray(at, at + 2_000)));
      }
    };
    trickle().then(() => near.end(), () => near.destroy());
  });
  await once(relay.listen(0, host), 'listening');
  t.after(() => relay.close());
  const warnings: Error[] = [];
  const worker = connect({ gateways: [`https://${host}:${(relay.address() as AddressInfo).port}`], onWarning: (warning) => warnings.push(warning) });
  const attempts: number[] = [];
  const stop = new AbortController();

  const settings = { order: 'none', handle_timeout_ms: 3_000 } as const;
  await worker.run('narrow', ['narrow'], (job) => attempts.push(job.attempt) === 4 && stop.abort(), { parallel: 4, settings, signal: stop.signal });

  assert.deepEqual({ attempts, warnings }, { attempts: [1, 1, 1, 1], warnings: [] });
});

test('promise in a returned collection fails its job', async () => {
  await createTopic('collected');
  await client.publish('collected', { value: 'job' });
  const failing = (): Promise<never> => Promise.reject(new Retry(1));
  const stop = new AbortController();
  const handlers = [() => ({ a: failing() }), () => new Set([failing()]), () => [[failing()]], () => stop.abort()];

  await client.run('collected', ['collected'], () => handlers.shift()?.(), { signal: stop.signal });

  assert.equal(handlers.length, 0);
});

test('warning names an event loop that was blocked too long', async (t) => {
  const { url, server } = await standIn(t, () => 0);
  server.on('upgrade', (_, socket) => serveSocket(socket, [{ type: 'ack' }]));
  let now = 0;
  t.mock.method(performance, 'now', () => now);
  const stop = new AbortController();

  const member = connect({ gateways: [url], onWarning: (warning) => stop.abort(warning) });
  await member.run('g', ['t'], () => 0, { signal: stop.signal, onConnect: () => (now = 31_001) });

  assert.match(String(stop.signal.reason), /event loop was blocked for 31 s/);
});

test('results have numbered ids, and a shared id gets a warning', async () => {
  await createTopic('numbered');
  await client.publish('numbered', { value: '' });
  const [job] = (await consume('numbered', 1)) as [RunningJob];
  const warnings: string[] = [];
  const sender = connect({ onWarning: ({ message }) => warnings.push(message) });

  const receipts = await sender.publish('numbered', [0, 1, 2, 2].map((json) => ({ json, id: job.resultIdOf(json) })));
  assert.deepEqual(receipts.map(({ duplicate }) => duplicate), [false, false, false, true]);
  assert.equal(job.resultIdOf(0), job.resultId);
  assert.throws(() => job.resultIdOf(2 ** 32), TypeError);
  assert.equal(warnings.length, 0);

  for (const count of [2, 3]) await sender.publish('numbered', numbers(count).map((json) => ({ json, id: job.resultId })));
  assert.match(warnings.join('\n'), /^publishing to numbered: different messages .*$/);
});

test('atomic batch with named ids needs a key in a topic with several partitions', async () => {
  await createTopic('several', { partitions: 2 });
  const named = ['a', 'b'].map((value) => ({ value, id: messageId(value) }));

  await assert.rejects(client.publishAtomic('several', named), { outcome: 'not_applied', message: /has ids but no key or partition/ });
  await client.publishAtomic('several', named.map((message) => ({ ...message, key: 'k' })));
  await client.publishAtomic('several', [{ value: 'c' }, { value: 'd' }]);
});

test('old gateway is named, and a throttled answer is repeated', async (t) => {
  const refusal = (code: string, message: string): object => ({ type: 'error', error: { code, message } });
  const [old, limited] = [await standIn(t, () => 0), await standIn(t, () => 0)];
  old.server.on('upgrade', (_, socket) => serveSocket(socket, [refusal('BAD_REQUEST', 'unknown field `name`')]));
  await assert.rejects(connect({ gateways: [old.url] }).run('g', ['t'], () => 0), /older than this client; upgrade the brokers/);
  const replies = [refusal('THROTTLED', 'too many requests'), { type: 'ack' }];
  limited.server.on('upgrade', (_, socket) =>
    serveSocket(socket, [{ type: 'ack' }, JOB], (write) => write({ ...replies.shift(), request_id: '1' })),
  );
  const stop = new AbortController();
  await connect({ gateways: [old.url, limited.url] }).run('g', ['t'], () => stop.abort(), { signal: stop.signal });
  assert.deepEqual(replies, []);
});

test('old gateway is named by a request over HTTP', async (t) => {
  const problem = { status: 400, code: 'QRT-0401', outcome: 'not_applied', detail: 'unknown field `atomic`, expected `records`' };
  const { url } = await standIn(t, (_, response) =>
    response.writeHead(400, { 'content-type': 'application/problem+json' }).end(JSON.stringify(problem)),
  );

  const publishing = connect({ gateways: [url] }).publishAtomic('t', [{ value: '' }]);

  await assert.rejects(publishing, { message: /older than this client/, outcome: 'not_applied' });
});

test('atomic batch is stored whole or not at all', async () => {
  await createTopic('atomic', { partitions: 3 });
  const partition = await client.partitionOf('atomic', 'ann');
  const batch = (names: string[], expectEnd?: number): Promise<Receipt[]> =>
    client.publishAtomic('atomic', names.map((value) => ({ value, partition, id: messageId(value) })), { expectEnd });
  for (const isKnown of [false, true]) {
    const receipts = await batch(['a', 'b'], 0);
    assert.deepEqual(receipts.map(({ offset, duplicate }) => [offset, duplicate]), [[0, isKnown], [1, isKnown]]);
  }
  await assert.rejects(batch(['c', 'd'], 1), { code: 'QRT-040E', outcome: 'not_applied' });
  await assert.rejects(batch(['b', 'c']), { code: 'QRT-0705', outcome: 'not_applied' });
  const spanning = numbers(3).map((partition) => ({ value: '', partition }));
  await assert.rejects(client.publishAtomic('atomic', spanning), { outcome: 'not_applied' });
  assert.equal((await client.publish('atomic', { key: 'ann', value: '' })).offset, 2);
});

test('atomic batch keeps its order, and is not merged or split', async (t) => {
  const requests: unknown[] = [];
  const { url } = await standIn(t, async (request, response) => {
    const { atomic = false, records } = JSON.parse(await text(request)) as { atomic?: boolean; records: unknown[] };
    requests.push([atomic, records.length]);
    response.writeHead(records.length > 2 ? 413 : 200).end(JSON.stringify({ results: records.map(() => RECEIPT) }));
  });
  const [sender, small, large] = [connect({ gateways: [url] }), { value: '' }, { value: 'x'.repeat(600_000) }];
  await Promise.all([
    sender.publish('t', small),
    sender.publishAtomic('t', [large, large]),
    assert.rejects(sender.publishAtomic('t', [small, small, small]), { outcome: 'not_applied' }),
    sender.publish('t', small),
  ]);
  assert.deepEqual(requests, [[false, 1], [true, 2], [true, 3], [false, 1]]);
});

test('result id is the same in each attempt of one group only', async () => {
  await createTopic('results');
  await client.publish('results', { value: '' });
  const ids: string[] = [];
  const failOnce = (job: Job): void => {
    if (ids.push(job.resultId) === 1) throw new Retry('again', 1);
  };
  await consume('results', 1, failOnce);
  const stop = new AbortController();
  await client.run('audit', ['results'], (job) => stop.abort(ids.push(job.resultId)), { signal: stop.signal });
  assert.deepEqual(ids.map((id) => id === ids[0]), [true, true, false]);
});

test('run fails if its last answer is refused or unconfirmed', async (t) => {
  const refusal = { type: 'error', request_id: '1', error: { code: 'CONFLICT', message: 'the session is lost' } };
  for (const isRefused of [true, false]) {
    const { url, server } = await standIn(t, () => 0);
    server.on('upgrade', (_, socket) =>
      serveSocket(socket, [{ type: 'ack' }, JOB], (write) => {
        if (isRefused) write(refusal);
        else socket.end();
      }),
    );
    const stop = new AbortController();
    const running = connect({ gateways: [url] }).run('g', ['t'], () => stop.abort(), { signal: stop.signal });
    await assert.rejects(running, { code: 'EUNCONFIRMED' });
  }
});

test('failure of a handler names up to eight causes', async (t) => {
  const { url, server } = await standIn(t, () => 0);
  server.on('upgrade', (_, socket) => serveSocket(socket, [{ type: 'ack' }, JOB], (write) => write({ type: 'ack', request_id: '1' })));
  const error = numbers(9).reduceRight((cause, at) => new Error(at === 3 ? '3'.repeat(1_001) : String(at), { cause }), new Error('9'));
  const stop = new AbortController();
  const member = connect({ gateways: [url], onWarning: (warning) => stop.abort(warning) });
  await member.run('g', ['t'], () => Promise.reject(error), { signal: stop.signal });
  assert.match((stop.signal.reason as Error).message, /Error: 0: 1: 2: 3+\.{3}3+: 4: 5: 6: 7: 8$/);
});

test('job of a queue survives lost connections, also during the stop', async (t) => {
  await createTopic('reconnected');
  await client.publish('reconnected', { value: '' });

  const target = new URL(gateways[0] ?? '');
  const sockets: Socket[] = [];
  const cut = (): void => sockets.splice(0).forEach((socket) => socket.destroy());
  const proxy = createServer((near) => {
    const far = createConnection(Number(target.port), target.hostname);
    for (const socket of [near, far]) sockets.push(socket.on('error', () => socket.destroy()));
    near.pipe(far).pipe(near);
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  t.after(() => {
    proxy.close();
    cut();
  });

  const stop = new AbortController();
  const events = new EventEmitter();
  const started: Job[] = [];
  const handler = async (job: Job): Promise<void> => {
    started.push(job);
    for (let cuts = 0; cuts < 3; cuts++) {
      cut();
      await once(events, 'connected');
    }
    stop.abort();
    cut();
  };
  const worker = connect({ gateways: [`https://127.0.0.1:${(proxy.address() as AddressInfo).port}`] });
  const onConnect = (): void => void events.emit('connected');
  await worker.run('reconnected', ['reconnected'], handler, { parallel: 2, settings: { order: 'key' }, signal: stop.signal, onConnect });

  assert.deepEqual(started.map((job) => job.signal.aborted), [false]);
  assert.match(await call('GET', '/v1/groups/reconnected'), /"lag":0/);
});

test('retry and done abort the signal of a named worker in each order', async () => {
  for (const order of ['none', 'key', 'partition']) {
    const topic = `hung-${order}`;
    await createTopic(topic, { partitions: 1 });
    await client.publish(topic, [{ value: 'hangs' }, { value: 'good' }]);

    const actions = ['retry', 'done'];
    const lists: string[] = [];
    const stop = new AbortController();
    const handler = async (job: Job): Promise<void> => {
      if (job.text() === 'good') return;
      const aborted = once(job.signal, 'abort');
      lists.push(await call('GET', `/v1/groups/${topic}/jobs?partial=true`));
      await call('POST', `/v1/groups/${topic}/${actions.shift() ?? ''}`, JSON.stringify({ record: `${topic}/0@0` }));
      await aborted;
      if (actions.length === 0) stop.abort();
      job.signal.throwIfAborted();
    };
    await client.run(topic, [topic], handler, { name: 'mailer-7', settings: { order } as object, signal: stop.signal });

    assert.deepEqual(lists.map((list) => list.includes('"name":"mailer-7"')), [true, true]);
  }
});

test('worker leaves a silent gateway, and aborts its job at the end of the lease', async (t) => {
  const { url, server } = await standIn(t, () => 0);
  let connections = 0;
  server.on('upgrade', (_, socket) => serveSocket(socket, connections++ === 0 ? [{ type: 'ack', lease_ms: 2000 }, JOB] : []));

  const stop = new AbortController();
  const handler = async (job: Job): Promise<void> => {
    await once(job.signal, 'abort', { signal: AbortSignal.timeout(30_000) }).finally(() => stop.abort(job.signal.aborted));
    job.signal.throwIfAborted();
  };
  await connect({ gateways: [url] }).run('g', ['t'], handler, { signal: stop.signal });
  assert.equal(stop.signal.reason, true);
});

test('idle worker leaves a silent gateway, with leases and without', async (t) => {
  const leaves = async (reply: object): Promise<void> => {
    const { url, server } = await standIn(t, () => 0);
    let connections = 0;
    server.on('upgrade', (_, socket) => serveSocket(socket, [reply]));

    // The connection itself times out after 45 s.
    const stop = new AbortController();
    const signal = AbortSignal.any([stop.signal, AbortSignal.timeout(30_000)]);
    const onConnect = (): void => {
      if (++connections === 2) stop.abort();
    };
    await connect({ gateways: [url] }).run('g', ['t'], () => 0, { signal, onConnect });
    assert.equal(connections, 2);
  };
  await Promise.all([leaves({ type: 'ack', lease_ms: 2000 }), leaves({ type: 'ack' })]);
});

test('silence ends a connection after half of a lease, or a whole session in partition order', async (t) => {
  t.mock.timers.enable({ apis: ['setInterval'] });
  const connectionsAfter = async (order: string, silentSeconds: number): Promise<number> => {
    const topic = `silent-${order}-${silentSeconds}`;
    await createTopic(topic, { partitions: 1 });
    await client.publish(topic, { value: '' });

    let connections = 0;
    // No pong can arrive between these ticks. The first check still sees the bytes of the job.
    const stall = async (job: RunningJob): Promise<void> => {
      if (connections > 1) return;
      for (let checks = 0; checks <= silentSeconds; checks++) t.mock.timers.tick(1000);
      await job.extend();
      job.signal.throwIfAborted();
    };
    await consume(topic, 1, stall, { settings: { order }, onConnect: () => connections++ });
    return connections;
  };

  assert.equal(await connectionsAfter('partition', 8), 1);
  assert.equal(await connectionsAfter('partition', 10), 2);
  assert.equal(await connectionsAfter('none', 3), 1);
  assert.equal(await connectionsAfter('none', 5), 2);
});

test('worker stays while one TLS record arrives slowly', async (t) => {
  const { url, server } = await standIn(t, () => 0);
  server.on('upgrade', (_, socket) => serveSocket(socket, [{ type: 'ack', lease_ms: 4000 }], (write) => write({ type: 'info', msg: 'draining', padding: 'x'.repeat(8_000) })));

  let connections = 0;
  const stop = new AbortController();
  const relay = createServer((near) => {
    const far = createConnection(Number(new URL(url).port), '127.0.0.1');
    t.after(() => [near, far].forEach((socket) => socket.destroy()));
    near.on('error', () => far.destroy()).pipe(far);

    const forward = async (): Promise<void> => {
      for await (const chunk of far as AsyncIterable<Buffer>) {
        for (let at = 0; at < chunk.length; at += 100) {
          near.write(chunk.subarray(at, at + 100));
          if (connections > 0) await sleep(60);
        }
        if (chunk.length > 8_000) break;
      }
    };
    void forward().catch(() => 0).finally(() => (stop.abort(), near.destroy()));
  }).listen(0, '127.0.0.1');
  t.after(() => relay.close());
  await once(relay, 'listening');

  const warnings: Error[] = [];
  const gateways = [`https://127.0.0.1:${(relay.address() as AddressInfo).port}`];
  await connect({ gateways, onWarning: (warning) => warnings.push(warning) }).run('g', ['t'], () => 0, { signal: stop.signal, onConnect: () => connections++ });
  assert.deepEqual([connections, warnings], [1, []]);
});

test('first example of the guide runs and exits', async () => {
  const guide = readFileSync(new URL('node.md', import.meta.url), 'utf8');
  const [, example = '', output] = /```js\n(.*?)```.*?node orders\.mjs'\n(.*?)```/s.exec(guide) ?? [];
  const file = new URL('orders.mjs', import.meta.url);
  writeFileSync(file, example);
  await createTopic('orders');
  const variables = { QUORATE_GATEWAY_URL: gateways.join(), QUORATE_GATEWAY_TOKEN_FILE: tokenFile, QUORATE_CLIENT__CA_PEM: ca.toString() };
  const ran = await promisify(execFile)(process.execPath, [file.pathname], { env: { ...environment, ...variables } });
  assert.deepEqual(ran, { stdout: output, stderr: '' });
});

test('program that ends waits for its messages, and fails if one is lost', async (t) => {
  const { url } = await standIn(t, (request, response) => {
    if (request.url?.includes('stored')) response.end(JSON.stringify({ results: [RECEIPT] }));
  });
  const env = { ...environment, QUORATE_GATEWAY_URL: url, QUORATE_GATEWAY_TOKEN_FILE: tokenFile, QUORATE_CLIENT__CA_PEM: ca.toString() };
  const publish = (topic: string, timeoutMs: number): Promise<{ stdout: string }> => {
    const program = `import { Client } from '${import.meta.resolve('quorate')}';
      new Client({ timeoutMs: ${timeoutMs} }).publish('${topic}', { value: '' }).then(() => console.log('receipt'));`;
    return promisify(execFile)(process.execPath, ['--input-type=module', '--eval', program], { env });
  };

  assert.equal((await publish('stored', 120_000)).stdout, 'receipt\n');
  await assert.rejects(publish('unanswered', 300), { code: 1, stderr: /PublishError/ });
});

test('the option gateways replaces the variable', (t) => {
  const before = process.env;
  t.after(() => (process.env = before));
  process.env = { ...before, QUORATE_GATEWAY_URL: 'not an address' };
  assert.throws(() => new Client({ ca, token }), TypeError);
  assert.doesNotThrow(() => new Client({ ca, token, gateways }));
});

// The last tests, because the broker stays down.
test('nothing is lost or reordered when the gateway is killed', async () => {
  await createTopic('killed', { partitions: 2 });
  await createTopic('single', { partitions: 3, replicas: 1 });
  const [count, stop, events] = [40, new AbortController(), new EventEmitter()];
  const connected = { subscriber: [] as string[], member: [] as string[] };
  const onConnect = (name: keyof typeof connected) => (gateway: string) => events.emit(name, connected[name].push(gateway));
  const started = Promise.all([once(events, 'subscriber'), once(events, 'member')]);
  const [holding, handled] = [once(events, 'holding'), [[], []] as number[][]];
  const handler = async (job: Job): Promise<void> => {
    if (job.json() === 10 && events.emit('holding')) {
      await once(job.signal, 'abort');
      job.signal.throwIfAborted();
    }
    handled[job.partition]?.push(job.offset);
    if (handled.every((offsets) => offsets.includes(count / 2 - 1))) stop.abort();
  };
  const running = client.run('killed', ['killed'], handler, { parallel: 2, signal: stop.signal, onConnect: onConnect('member') });
  const reading = take(count, client.subscribe('killed', { onConnect: onConnect('subscriber') }));
  await started;
  for (const json of numbers(count)) {
    const publishing = client.publish('killed', { json, partition: json % 2 });
    if (json === 20) {
      await holding;
      killBroker(connected.member[0]);
    }
    assert.equal((await publishing).offset, json >> 1);
  }
  const [records] = await Promise.all([reading, running]);
  for (const partition of [0, 1]) {
    const offsets = records.filter((record) => record.partition === partition).map(({ offset }) => offset);
    assert.deepEqual(offsets, numbers(count / 2));
    // A job whose acknowledgement was not stored comes again.
    assert.deepEqual([...new Set(handled[partition])], numbers(count / 2));
  }
  for (const used of Object.values(connected)) assert.deepEqual([used[0], used.length > 1], [connected.member[0], true]);
  const refused = connect({ gateways: connected.member.slice(0, 1), timeoutMs: 100 }).publish('killed', { value: '' });
  await assert.rejects(refused, { retryable: true, outcome: 'not_applied' });
});

test('partition of the killed broker delays no other', async () => {
  const [stop, patient] = [new AbortController(), connect({ timeoutMs: 2 ** 30 })];
  const { partition_list } = await client.describeTopic('single');
  const calls = partition_list.map(({ partition }) => patient.publish('single', { value: '', partition }, { signal: stop.signal }));
  const all = Promise.allSettled(calls);
  const { partition } = await Promise.any(calls);
  assert.equal((await patient.publish('single', { value: '', partition })).offset, 1);
  stop.abort();
  assert((await all).some(({ status }) => status === 'rejected'));
});
