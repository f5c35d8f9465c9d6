// A development cluster, and servers on loopback that stand in for a faulty gateway or proxy.

import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { appendFileSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import type { IncomingMessage, ServerResponse } from 'node:http';
import { createServer, request, type Server } from 'node:https';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import { after, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { Client, type ClientOptions } from 'quorate';

interface Ready {
  brokers: { pid: number; gateway: string }[];
  ca_file: string;
  cert_file: string;
  key_file: string;
  gateway_token: string;
}

export const program = process.env.QUORATE_BIN ?? 'quorate';
const directory = mkdtempSync(join(tmpdir(), 'quorate-node-'));
process.env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('QUORATE_')));
export const environment = { ...process.env, XDG_CONFIG_HOME: join(directory, 'config') };

const options = ['--json', '--base-port', '0', '--data', directory, ...(process.env.TEST_DEV_OPTIONS ?? '--respawn 0').split(' ')];
const dev = spawn(program, ['dev', ...options], { env: environment, stdio: ['ignore', 'pipe', 'inherit'] });
const alive = new Set<number>();
const ended = once(dev, 'exit');
after(async () => {
  // Brokers that stop by themselves would wait for the one that a test has killed.
  for (const pid of alive) process.kill(pid, 'SIGKILL');
  dev.kill();
  await ended;
  rmSync(directory, { recursive: true });
});
const [line] = (await Promise.race([once(createInterface(dev.stdout), 'line'), ended])) as unknown[];
assert(typeof line === 'string', 'the cluster has not started');

export const ready = JSON.parse(line) as Ready;
for (const { pid } of ready.brokers) alive.add(pid);
export const gateways = ready.brokers.map(({ gateway }) => `https://${gateway}`);
export const token = ready.gateway_token;
export const tokenFile = join(directory, 'gateway/token');
export const ca = readFileSync(ready.ca_file);

export function connect(options: ClientOptions = {}): Client {
  return new Client({ gateways, token, ca, timeoutMs: 120_000, onWarning: () => undefined, ...options });
}

/** A token in the form of a JWT that the first gateway accepts, and when it expires. */
export async function expiringToken(seconds: number): Promise<[string, number]> {
  const exp = Math.ceil(Date.now() / 1000) + seconds;
  const made = `head.${Buffer.from(JSON.stringify({ exp })).toString('base64url')}.signature`;
  appendFileSync(join(directory, 'gateway/tokens'), `${createHash('sha256').update(made).digest('hex')} admin/renewed ${exp}\n`);
  // The gateway checks the file once a second.
  while (!(await connect({ token: made }).ping().then(() => true, () => false))) await sleep(50);
  return [made, exp * 1000];
}

export function killBroker(gateway: string | undefined): void {
  const broker = ready.brokers.find((broker) => gateway === `https://${broker.gateway}`);
  assert(broker && alive.delete(broker.pid));
  process.kill(broker.pid, 'SIGKILL');
}

export async function quorate(...words: string[]): Promise<string> {
  return (await promisify(execFile)(program, words, { env: environment })).stdout;
}

/** A request that the package does not offer. */
export async function call(method: string, path: string, body = ''): Promise<string> {
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' };
  const sending = request(`${gateways.at(-1) ?? ''}${path}`, { method, headers, ca }).end(body);
  const [response] = (await once(sending, 'response')) as [IncomingMessage];
  const answer = await text(response);
  assert(Number(response.statusCode) < 300, answer);
  return answer;
}

export async function createTopic(name: string, settings: object = {}): Promise<void> {
  await call('PUT', `/v1/topics/${name}`, JSON.stringify(settings));
}

export const [cert, key] = ['cert', 'key'].map((name) => readFileSync(join(directory, `certs/brokers/broker-1/${name}.pem`)));

/** A server with the certificate of a broker. It ends with the test. */
export async function standIn(
  t: TestContext,
  respond: (request: IncomingMessage, response: ServerResponse) => unknown,
): Promise<{ url: string; server: Server }> {
  const server = createServer({ cert, key }, (request, response) => void respond(request, response));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());
  return { url: `https://127.0.0.1:${(server.address() as AddressInfo).port}`, server };
}
