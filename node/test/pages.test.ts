// What users do with pages: tabs, links, the Back button and a lost network, directly and behind
// proxies. Also the manual's React component.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import { createSecureServer } from 'node:http2';
import { request as forward } from 'node:https';
import type { AddressInfo, Server } from 'node:net';
import type { Duplex } from 'node:stream';
import { after, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect as connectTls } from 'node:tls';
import type * as Entry from 'quorate/browser';
import { createServer as createVite } from 'vite';
import { back, closeTab, inPage, newTab, open, setOffline, showTab } from './chromium.js';

// The globals of the page.
declare const entry: typeof Entry;
declare const seen: { client: Entry.Client; values: Record<string, unknown[]>; states: string[]; errors: string[]; sockets: number };
declare const document: { querySelector(selector: string): { textContent: string } | null };
declare const location: { href: string };
declare const watch: () => void;
declare const showTopic: (topic: string) => void;

const PAGE = `<script type="module">import * as entry from '/node_modules/quorate/dist/browser/index.js'; window.entry = entry</script>`;
const tunnels = new Set<Duplex>();
let allowsUpgrades = true;

async function listen(server: Server): Promise<number> {
  await once(server.listen(0, '127.0.0.1').unref(), 'listening');
  return (server.address() as AddressInfo).port;
}

/** Passes a request on to the first gateway. */
function proxy(request: IncomingMessage, response: ServerResponse): void {
  const headers = Object.entries(request.headers).filter(([name]) => !/^(:|connection|upgrade|host)/.test(name));
  const options = { method: request.method, headers: Object.fromEntries(headers), ca, agent: false };
  const sending = forward(`${gateways[0] ?? ''}${request.url ?? ''}`, options, (reply) => {
    const kept = Object.entries(reply.headers).filter(([name]) => !/^(connection|keep-alive|transfer-encoding)$/.test(name));
    reply.pipe(response.writeHead(reply.statusCode ?? 502, Object.fromEntries(kept)));
  });
  request.pipe(sending).on('error', () => response.destroy());
  response.on('close', () => sending.destroy());
}

/** Serves the pages and the API at one origin, over HTTP/1.1. */
const site = createServer((request, response) => {
  const { pathname } = new URL(request.url ?? '', origin);
  if (pathname.startsWith('/v1/')) {
    proxy(request, response);
    return;
  }

  response.setHeader('content-type', pathname.endsWith('.js') ? 'text/javascript' : 'text/html');
  if (pathname === '/strict') response.setHeader('content-security-policy', `connect-src ${gateways.join(' ')}`);
  if (['/page', '/strict'].includes(pathname)) response.end(PAGE);
  else readFile(`.${pathname}`).then((file) => response.end(file), () => response.writeHead(404).end());
});
site.on('upgrade', ({ url = '', headers }: IncomingMessage, socket: Duplex) => {
  if (!allowsUpgrades) {
    socket.end('HTTP/1.1 400 Bad Request\r\n\r\n');
    return;
  }

  const gateway = connectTls({ host: '127.0.0.1', port: Number(new URL(gateways[0] ?? '').port), ca });
  gateway.write(`GET ${url} HTTP/1.1\r\n${Object.entries(headers).map(([name, value]) => `${name}: ${String(value)}\r\n`).join('')}\r\n`);
  socket.pipe(gateway).pipe(socket);
  for (const end of [socket, gateway]) {
    tunnels.add(end);
    end.on('error', () => undefined).on('close', () => [socket, gateway].forEach((each) => each.destroy()));
  }
});
const origin: string = `http://127.0.0.1:${await listen(site)}`;
after(() => {
  site.close().closeAllConnections();
  tunnels.forEach((tunnel) => tunnel.destroy());
});

// The gateways have to know the origin of the development server before it starts.
const development = createServer();
const developmentOrigin = `http://localhost:${await listen(development)}`;

process.env.TEST_DEV_OPTIONS = `--respawn 0 --set gateway.cors_origins=${origin},${developmentOrigin}`;
const { ca, cert, connect, createTopic, gateways, key, token } = await import('./cluster.js');

// The limit of streams is that of nginx.
const multiplexing = createSecureServer({ cert, key, settings: { maxConcurrentStreams: 128 } }, (request, response) => proxy(request as never, response as never));
multiplexing.on('session', (session) => after(() => session.destroy()));
const http2Proxy = `https://127.0.0.1:${await listen(multiplexing)}`;

const client = connect();
const numbers = (count: number): number[] => [...Array(count).keys()];
const publish = (topic: string, json: unknown): Promise<unknown> => client.publish(topic, { json });

async function until(condition: () => Promise<boolean>): Promise<void> {
  while (!(await condition())) await sleep(50);
}

async function createTopics(prefix: string, count: number): Promise<string[]> {
  const topics = numbers(count).map((number) => `${prefix}-${number}`);
  await Promise.all(topics.map((topic) => createTopic(topic, { partitions: 1 })));
  return topics;
}

/** Lets the open page follow topics from their start, and waits until it has caught up. */
async function follow(gateway: string, topics: string[]): Promise<void> {
  await until(() => inPage(() => 'entry' in globalThis));
  await inPage((gateway, token, topics) => {
    const client = new entry.Client({ gateways: [gateway], token, onWarning: ({ message }) => seen.errors.push(message) });
    Object.assign(globalThis, { seen: { client, values: {}, states: [], errors: [], sockets: 0 } });
    const global = globalThis as unknown as { WebSocket: new (...given: unknown[]) => object };
    global.WebSocket = new Proxy(global.WebSocket, { construct: (Plain, given: unknown[]) => (seen.sockets++, new Plain(...given)) });

    for (const topic of topics) {
      const values: unknown[] = (seen.values[topic] = []);
      const onCaughtUp = (): unknown => seen.states.push(`caught up after ${values.length}`);
      const onDisconnect = (): unknown => seen.states.push('lost');
      (async () => {
        for await (const record of client.subscribe(topic, { from: 'earliest', onCaughtUp, onDisconnect })) values.push(record.json());
      })().catch((error: unknown) => seen.errors.push(String(error)));
    }
  }, gateway, token, topics);

  await until(() => inPage((count) => seen.states.length >= count || seen.errors.length > 0, topics.length));
  assert.deepEqual(await inPage(() => seen.errors), []);
}

/** A browser without a free connection would not send the request at all. */
async function publishInPage(topic: string, json: number): Promise<void> {
  await inPage(async (topic, json) => (await seen.client.publish(topic, { json }, { signal: AbortSignal.timeout(9_000) })).offset, topic, json);
}

async function expectValues(topic: string, values: unknown[]): Promise<void> {
  await until(() => inPage((topic, count) => Number(seen.values[topic]?.length) >= count || seen.errors.length > 0, topic, values.length));
  assert.deepEqual(await inPage((topic) => [seen.values[topic], seen.errors], topic), [values, []]);
}

const firstTab = await newTab();

for (const [name, gateway] of [['gateway', gateways[0] ?? ''], ['proxy', origin], ['proxy-without-upgrades', http2Proxy]] as const) {
  test(`ten tabs with ten subscriptions each are live and publish: ${name}`, async () => {
    allowsUpgrades = true;
    const topics = await createTopics(`tabs-${name}`, 10);
    const tabs: string[] = [];
    for (const topic of topics) {
      tabs.push(await newTab());
      await open(`${origin}/page`);
      await follow(gateway, topics);
      await publishInPage(topic, 1);
    }

    for (const tab of tabs) {
      await showTab(tab);
      for (const topic of topics) await expectValues(topic, [1]);
      if (gateway !== http2Proxy) assert.equal(await inPage(() => seen.sockets), 1);
      await closeTab();
    }
    await showTab(firstTab);
  });
}

for (const [name, gateway, upgrades] of [['gateway', gateways[0] ?? '', true], ['proxy', origin, true], ['proxy-without-upgrades', origin, false]] as const) {
  test(`twentieth page after links is live, and so is a page after Back: ${name}`, async () => {
    allowsUpgrades = upgrades;
    const [topic = '', other = ''] = await createTopics(`links-${name}`, 2);
    await open(`${origin}/page`);

    for (const number of numbers(20)) {
      const address = `${origin}/page?${name}-${number}`;
      await inPage((address) => void setTimeout(() => (location.href = address)), address);
      await until(() => inPage((address) => location.href === address, address));
      await follow(gateway, [topic, other]);
      await publishInPage(topic, number);
      await expectValues(topic, numbers(number + 1));
    }

    await back();
    assert(await inPage(() => 'seen' in globalThis), 'the browser has not kept the page');
    await publishInPage(topic, 20);
    await expectValues(topic, numbers(21));
  });
}

test('page knows when it is offline, and when it has caught up', async () => {
  const [topic = ''] = await createTopics('offline', 1);
  await publish(topic, 0);
  await open(`${origin}/page`);
  await follow(gateways[0] ?? '', [topic]);

  await setOffline(true);
  await until(() => inPage(() => seen.states.includes('lost')));
  await publish(topic, 1);
  await setOffline(false);

  await until(() => inPage(() => seen.states.length === 3));
  assert.deepEqual(await inPage(() => seen.states), ['caught up after 1', 'lost', 'caught up after 2']);
});

test('page does not wait for a socket that its policy forbids', async () => {
  const [topic = ''] = await createTopics('policy', 1);
  await open(`${origin}/strict`);

  await follow(gateways[0] ?? '', [topic]);

  // A socket that has failed is tried once more, and one that has timed out is not.
  assert.equal(await inPage(() => seen.sockets), 2);
});

test('page notices each silence after the same time', async () => {
  const [topic = ''] = await createTopics('silences', 1);
  await open(`${origin}/page`);
  await inPage(() => Object.assign(globalThis, { setInterval: (watch: () => void) => void Object.assign(globalThis, { watch }) }));
  await follow(gateways[0] ?? '', [topic]);

  for (const silences of [1, 2, 3]) {
    // No message can arrive between these checks.
    await inPage(() => Array.from({ length: 100 }, watch).length);
    await until(() => inPage((silences) => seen.states.length > 2 * silences, silences));
  }

  const limits = await inPage(() => seen.errors.map((error) => /no data for (\d+) ms/.exec(error)?.[1]));
  assert.deepEqual(limits, ['45000', '45000', '45000']);
});

test('slow loop gets each record once, and delays no other subscription', async () => {
  const [slow = '', quick = ''] = await createTopics('slow', 2);
  await client.publish(slow, numbers(150).map((number) => ({ value: String(number).padEnd(50_000) })));
  await open(`${origin}/page`);
  await follow(gateways[0] ?? '', [quick]);

  const values = await inPage(async (slow, quick) => {
    const values: number[] = [];
    for await (const record of seen.client.subscribe(slow, { from: 'earliest' })) {
      if (values.push(Number(record.text())) === 150) break;
      if (values.length % 30 !== 1) continue;

      const before = seen.values[quick]?.length;
      await seen.client.publish(quick, { json: 0 });
      do await new Promise((resolve) => setTimeout(resolve, 200));
      while (seen.values[quick]?.length === before);
    }
    return values;
  }, slow, quick);

  assert.deepEqual(values, numbers(150));
  assert.deepEqual(await inPage(() => [seen.sockets, seen.errors]), [1, []]);
});

test('React component of the manual works with its development server, and hears of a logout', async (t) => {
  const guide = readFileSync('node.md', 'utf8');
  const example = (start: string): string => guide.split('```').map((block) => block.replace(/^\w*\n/, '')).find((block) => block.startsWith(start)) ?? assert.fail(start);
  const [making = ''] = example("import { Client } from 'quorate/browser'").split('form.onchange');
  mkdirSync('app');
  writeFileSync('app/client.js', making.replace('const client', 'export const client').replace(/gateways: .*/, 'gateways: [location.origin],'));
  writeFileSync('app/Orders.jsx', example('// Orders.jsx'));
  writeFileSync('app/vite.config.js', example('// vite.config.js'));
  writeFileSync('app/index.html', '<main></main><script type="module" src="/main.jsx"></script>');
  writeFileSync('app/main.jsx', `
    import { StrictMode } from 'react';
    import { createRoot } from 'react-dom/client';
    import { Orders } from './Orders.jsx';
    const root = createRoot(document.querySelector('main'));
    window.showTopic = (topic) => root.render(<StrictMode><Orders topic={topic} /></StrictMode>);
    showTopic('react-0');`);

  process.env.QUORATE_GATEWAY_URL = gateways.join();
  const server = { middlewareMode: { server: development }, ws: false as const, watch: null };
  const vite = await createVite({ root: 'app', cacheDir: '../vite-cache', logLevel: 'silent', server });
  t.after(async () => {
    await open('about:blank');
    await vite.close();
    development.close().closeAllConnections();
  });
  const statuses = [503];
  development.on('request', (request: IncomingMessage, response: ServerResponse) => {
    const status = request.url === '/my-token' ? (statuses.shift() ?? 200) : undefined;
    if (status === undefined) vite.middlewares(request, response);
    else response.writeHead(status).end(status === 200 ? token : '{"error":"unavailable"}');
  });
  let upgrades = 0;
  development.on('upgrade', () => upgrades++);
  const shows = (text: string): Promise<void> => until(() => inPage((text) => document.querySelector('main')?.textContent.match(text) != null, text));

  const [first = '', second = ''] = await createTopics('react', 2);
  await Promise.all([publish(first, 1), publish(second, 7)]);
  await open(developmentOrigin);
  await shows('^live1$');
  await publish(first, 2);
  await shows('^live12$');
  assert.equal(upgrades, 1);

  await inPage((topic) => showTopic(topic), second);
  await publish(first, 3);
  await publish(second, 8);
  await shows('^live78$');

  statuses.push(401, 401);
  await open(developmentOrigin);
  await shows('no token: status 401');
});
