// Tests the package as it is installed from its tarball. The conformance suite has the rules of
// groups.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { EventEmitter, getEventListeners, once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import type { ServerResponse } from 'node:http';
import { type Duplex, PassThrough, Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { test } from 'node:test';
import { setImmediate, setTimeout as sleep } from 'node:timers/promises';
import { inspect, promisify } from 'node:util';
import { Client, GapError, type Job, type Message, messageId, PublishError, type StoredRecord, Reject, Retry } from 'quorate';
import { ca, call, connect, createTopic, environment, gateways, killBroker, quorate, ready, standIn, token, tokenFile } from './cluster.js';

const packageFile = (path: string): URL => new URL(path, import.meta.resolve('quorate'));
const { chunks } = (await import(packageFile('http.js').href)) as typeof import('../dist/http.js');
const { frames } = (await import(packageFile('websocket.js').href)) as typeof import('../dist/websocket.js');

const client = connect();
const numbers = (count: number): number[] => [...Array(count).keys()];
const RECEIPT = { topic: 't', partition: 0, offset: 0, term: 1, timestamp: null, level: 'quorum', duplicate: false };

async function take<T>(count: number, items: AsyncIterable<T>): Promise<T[]> {
  const taken: T[] = [];
  for await (const item of items) if (taken.push(item) === count) break;
  return taken;
}

/** Runs a group until `count` handlers have returned. */
async function consume(topic: string, count: number, handler?: (job: Job) => unknown, options: object = {}): Promise<Job[]> {
  const [done, stop] = [[] as Job[], new AbortController()];
  const handle = async (job: Job): Promise<void> => {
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

test('silent gateway is given up, also by waiting requests', async (t) => {
  const arrived = new EventEmitter();
  let connections = 0;
  const silent = await standIn(t, () => ++connections === 64 && arrived.emit('full'));
  const working = await standIn(t, (_, response) => response.end(JSON.stringify({ results: [RECEIPT] })));
  const [stop, shared] = [new AbortController(), connect({ gateways: [silent.url] })];
  const all = Promise.allSettled(numbers(65).map((json) => shared.publish('t', { json }, { signal: stop.signal })));
  await once(arrived, 'full');
  stop.abort('enough');
  assert.deepEqual(await all, Array(65).fill({ status: 'rejected', reason: 'enough' }));
  assert.deepEqual([connections, getEventListeners(stop.signal, 'abort')], [64, []]);

  const late = connect({ gateways: [silent.url], timeoutMs: 60 }).publish('t', { value: '' });
  await assert.rejects(late, { code: 'ETIMEDOUT', retryable: true, message: /failed for 60 ms: .* no answer/ });
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const publishing = connect({ gateways: [silent.url, working.url] }).publish('t', { value: '' });
  t.mock.timers.tick(40_000);
  t.mock.timers.reset();
  assert.equal((await publishing).offset, 0);
});

test('wait for a connection is not part of an attempt', async (t) => {
  const [arrived, held] = [new EventEmitter(), [] as ServerResponse[]];
  const { url } = await standIn(t, (_, response) => held.push(response) === 64 && arrived.emit('full'));
  const shared = connect({ gateways: [url] });
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const calls = numbers(500).map((json) => shared.publish('t', { json }).catch((error: unknown) => error));
  // An attempt has 40 s, and a call 120 s.
  for (let round = 0; round < 3; round++) {
    await once(arrived, 'full');
    t.mock.timers.tick(39_000);
    for (const response of held.splice(0)) response.end(JSON.stringify({ results: [RECEIPT] }));
  }
  await once(arrived, 'full');
  t.mock.timers.tick(3_001);
  for (const response of held) response.end(JSON.stringify({ results: [RECEIPT] }));
  const results = await Promise.all(calls);
  t.mock.timers.reset();
  assert.equal(results.findIndex((result) => result instanceof Error), 4 * 64);
  for (const error of results.slice(4 * 64)) {
    assert(error instanceof PublishError && error.outcome === 'not_applied' && error.message.includes('connections were busy'));
  }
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
    [() => client.publish('errors', { value: '', ttl: 5 } as never), /no other fields/],
    [() => client.publish('errors', { value: '', ttlMs: NaN }), /ttlMs is NaN/],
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

test('stream fails after 45 s of silence, not of a busy reader', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const stream = new PassThrough();
  const reading = chunks(stream);
  stream.write('a');
  await reading.next();
  t.mock.timers.tick(60_000);
  const next = reading.next();
  await setImmediate();
  t.mock.timers.tick(44_999);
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

test('old gateway is named, and a throttled answer is repeated', async (t) => {
  const refusal = (code: string, message: string): object => ({ type: 'error', error: { code, message } });
  const [old, limited] = [await standIn(t, () => 0), await standIn(t, () => 0)];
  old.server.on('upgrade', (_, socket) => serveSocket(socket, [refusal('BAD_REQUEST', 'unknown field `one_per_partition`')]));
  await assert.rejects(connect({ gateways: [old.url] }).run('g', ['t'], () => 0), /needs a gateway of version 0.4/);
  const replies = [refusal('THROTTLED', 'too many requests'), { type: 'ack' }];
  const job = { type: 'event', message: { payload: '' }, receipt: '1' };
  limited.server.on('upgrade', (_, socket) =>
    serveSocket(socket, [{ type: 'ack' }, job], (write) => write({ ...replies.shift(), request_id: '1' })),
  );
  const stop = new AbortController();
  await connect({ gateways: [old.url, limited.url] }).run('g', ['t'], () => stop.abort(), { signal: stop.signal });
  assert.deepEqual(replies, []);
});

test('member does not recreate a group that was deleted meanwhile', async (t) => {
  const problem = { status: 404, code: 'QRT-0410', detail: 'there is no group g' };
  const { url, server } = await standIn(t, (_, response) =>
    response.writeHead(404, { 'content-type': 'application/problem+json' }).end(JSON.stringify(problem)),
  );
  const sockets: Duplex[] = [];
  server.on('upgrade', (_, socket) => sockets.push(socket) && serveSocket(socket, [{ type: 'ack' }]));
  const onConnect = (): void => assert.equal(sockets.map((socket) => socket.destroy()).length, 1);
  await assert.rejects(connect({ gateways: [url] }).run('g', ['t'], () => 0, { onConnect }), /no group g/);
});

test('first example of the guide runs and exits', async () => {
  const guide = readFileSync(new URL('javascript.md', import.meta.url), 'utf8');
  const [, example = '', output] = /```js\n(.*?)```.*?node orders\.mjs'\n(.*?)```/s.exec(guide) ?? [];
  const file = new URL('orders.mjs', import.meta.url);
  writeFileSync(file, example);
  await createTopic('orders');
  const variables = { QUORATE_GATEWAY_URL: gateways.join(), QUORATE_GATEWAY_TOKEN_FILE: tokenFile, QUORATE_CLIENT__CA_FILE: ready.ca_file };
  const ran = await promisify(execFile)(process.execPath, [file.pathname], { env: { ...environment, ...variables } });
  assert.deepEqual(ran, { stdout: output, stderr: '' });
});

// The last test, because the broker stays down.
test('nothing is lost or reordered when the gateway is killed', async () => {
  await createTopic('killed', { partitions: 2 });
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
