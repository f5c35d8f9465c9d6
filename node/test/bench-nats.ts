// Gives Quorate and NATS JetStream the same load in turn, each through its Node client.
//
//   npm run bench [-- SECONDS [PAIRS]]
//
// Needs `nats-server` on the PATH, and `quorate` there or in QUORATE_BIN. Both have three replicas
// on the same disk, and mutual TLS on every link. NATS acknowledges before it has flushed, as it is
// shipped, and gets no message ids. Its client is connected to the leader of the stream.

import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { jetstream, jetstreamManager } from '@nats-io/jetstream';
import { connect, type NatsConnection } from '@nats-io/transport-node';
import { Client } from 'quorate';

interface Identity {
  ca_file: string;
  cert_file: string;
  key_file: string;
}

/** A new topic or stream. */
interface Target {
  publish(): Promise<unknown>;
  read(): Promise<AsyncIterable<unknown>>;
  close(): Promise<unknown>;
}

const [seconds = 2, pairs = 5] = process.argv.slice(2).map(Number);
const IN_FLIGHT = 1_000;
const VALUE = 'x'.repeat(128);
const START_MS_MAX = 30_000;

const directory = mkdtempSync(join(tmpdir(), 'quorate-bench-'));
const servers: ChildProcess[] = [];

async function startQuorate(): Promise<[Identity, (name: string) => Promise<Target>]> {
  const words = ['dev', '--json', '--nodes', '3', '--base-port', '0', '--data', directory];
  const env = { ...process.env, XDG_CONFIG_HOME: join(directory, 'config') };
  const dev = spawn(process.env.QUORATE_BIN ?? 'quorate', words, { env, stdio: ['ignore', 'pipe', 'inherit'] });
  servers.push(dev);
  const [line] = (await Promise.race([once(createInterface(dev.stdout), 'line'), once(dev, 'exit')])) as unknown[];
  assert(typeof line === 'string', 'the cluster has not started');
  const ready = JSON.parse(line) as Identity & { brokers: { gateway: string }[] };
  const [ca, cert, key] = [ready.ca_file, ready.cert_file, ready.key_file].map((file) => readFileSync(file));
  const client = new Client({ gateways: ready.brokers.map(({ gateway }) => `https://${gateway}`), ca, cert, key });
  const create = async (name: string): Promise<Target> => {
    await client.createTopic(name, { partitions: 1, replicas: 3 });
    return {
      publish: () => client.publish(name, { value: VALUE }),
      read: () => Promise.resolve(client.subscribe(name, { from: 'earliest' })),
      close: () => Promise.resolve(),
    };
  };
  return [ready, create];
}

async function freePorts(count: number): Promise<number[]> {
  const listeners = Array.from({ length: count }, () => createServer().listen(0, '127.0.0.1'));
  await Promise.all(listeners.map((listener) => once(listener, 'listening')));
  const ports = listeners.map((listener) => (listener.address() as AddressInfo).port);
  await Promise.all(listeners.map((listener) => once(listener.close(), 'close')));
  return ports;
}

/** Uses the certificates of Quorate's brokers. */
async function startNats(identity: Identity): Promise<(name: string) => Promise<Target>> {
  const addresses = (await freePorts(6)).map((port) => `127.0.0.1:${port}`);
  const routes = addresses.splice(3);
  for (const [at, listen] of addresses.entries()) {
    const own = (name: string): string => join(directory, `certs/brokers/broker-${at + 1}/${name}.pem`);
    const tls = { cert_file: own('cert'), key_file: own('key'), ca_file: own('ca'), verify: true };
    const cluster = { name: 'bench', listen: routes[at], routes: routes.map((route) => `nats://${route}`), tls };
    const jetstream = { store_dir: join(directory, `nats-${at}`) };
    const file = join(directory, `nats-${at}.conf`);
    writeFileSync(file, JSON.stringify({ server_name: listen, listen, jetstream, cluster, tls: { ...tls, ca_file: own('client-ca') } }));
    servers.push(spawn('nats-server', ['--config', file], { stdio: 'ignore' }));
    await once(servers.at(-1) as ChildProcess, 'spawn');
  }
  const tls = { caFile: identity.ca_file, certFile: identity.cert_file, keyFile: identity.key_file };
  const open = (servers: string | string[]): Promise<NatsConnection> => connect({ servers, tls, reconnect: false });
  const add = async (name: string): Promise<string> => {
    const connection = await open(addresses);
    try {
      const manager = await jetstreamManager(connection, { timeout: 1_000 });
      const { cluster } = await manager.streams.add({ name, subjects: [name], num_replicas: 3 });
      assert(cluster?.leader, 'the stream has no leader');
      return cluster.leader;
    } finally {
      await connection.close();
    }
  };
  return async (name) => {
    const deadline = Date.now() + START_MS_MAX;
    let leader: string | undefined;
    // The servers refuse streams until they have found each other.
    while (!leader) leader = await add(name).catch((error: unknown) => (Date.now() < deadline ? sleep(200, undefined) : Promise.reject(error as Error)));
    const connection = await open(leader);
    const [stream, value] = [jetstream(connection), Buffer.from(VALUE)];
    return {
      publish: () => stream.publish(name, value, { timeout: START_MS_MAX }),
      // An ordered consumer needs no acknowledgements. The default of 100 messages is slower.
      read: async () => (await stream.consumers.get(name)).consume({ max_messages: 10_000 }),
      close: () => connection.close(),
    };
  };
}

/** Messages a second: published one by one, and read. */
async function measure(target: Target, ms: number): Promise<[number, number]> {
  const began = performance.now();
  let [count, read] = [0, 0];
  const keepPublishing = async (): Promise<void> => {
    for (; performance.now() < began + ms; count++) await target.publish();
  };
  await Promise.all(Array.from({ length: IN_FLIGHT }, keepPublishing));
  const published = performance.now();
  for await (const record of await target.read()) if (record && ++read === count) break;
  const ended = performance.now();
  assert.equal(read, count);
  await target.close();
  return [(count * 1000) / (published - began), (count * 1000) / (ended - published)];
}

try {
  const [identity, ours] = await startQuorate();
  const theirs = await startNats(identity);
  for (const create of [ours, theirs]) await measure(await create('warm-up'), 1_000);
  const ratios = { published: [] as number[], read: [] as number[] };
  const rate = (messages = NaN): string => `${Math.round(messages).toLocaleString('en').padStart(9)}/s`;
  for (let pair = 0; pair < pairs; pair++) {
    const our = await measure(await ours(`bench-${pair}`), seconds * 1000);
    const their = await measure(await theirs(`bench-${pair}`), seconds * 1000);
    for (const [at, [what, column]] of Object.entries(ratios).entries()) {
      column.push(Number(our[at]) / Number(their[at]));
      console.log(`${what.padEnd(10)} Quorate ${rate(our[at])}   NATS ${rate(their[at])}`);
    }
  }
  for (const [what, column] of Object.entries(ratios)) {
    const sorted = column.toSorted((one, other) => one - other).map((ratio) => ratio.toFixed(2));
    console.log(`${what.padEnd(10)} ${sorted[sorted.length >> 1] ?? ''} times as many (${sorted[0] ?? ''} to ${sorted.at(-1) ?? ''})`);
  }
} finally {
  const running = servers.filter((server) => server.pid !== undefined && server.exitCode === null);
  for (const server of running) server.kill();
  await Promise.all(running.map((server) => once(server, 'exit')));
  rmSync(directory, { recursive: true });
}
