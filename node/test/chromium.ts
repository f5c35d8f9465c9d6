// A headless Chromium with a new profile, driven over the WebDriver protocol.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { createInterface } from 'node:readline';
import { after } from 'node:test';

const ARGUMENTS = [
  ...['--headless', '--disable-gpu', '--disable-dev-shm-usage', '--disable-background-networking', '--disable-component-update'],
  ...['--no-proxy-server', '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost'],
  // As root, Chromium starts only without its sandbox.
  ...(process.geteuid?.() === 0 ? ['--no-sandbox'] : []),
];

const driver = spawn('chromedriver', ['--port=0'], { stdio: ['ignore', 'pipe', 'ignore'] });
let port: string | undefined;
for await (const line of createInterface(driver.stdout)) {
  port = /successfully on port (\d+)/.exec(line)?.[1];
  if (port) break;
}
assert(port, 'chromedriver has not started');
let address = `http://127.0.0.1:${port}/session`;

async function command(path: string, body: object, method = 'POST'): Promise<unknown> {
  const response = await fetch(address + path, { method, body: JSON.stringify(body) });
  const { value } = (await response.json()) as { value: unknown };
  assert(response.ok, JSON.stringify(value));
  return value;
}

const alwaysMatch = { acceptInsecureCerts: true, timeouts: { script: 180_000 }, 'goog:chromeOptions': { args: ARGUMENTS } };
const { sessionId } = (await command('', { capabilities: { alwaysMatch } })) as { sessionId: string };
address += `/${sessionId}`;
after(() => command('', {}, 'DELETE').finally(() => driver.kill()));

export const open = (url: string): Promise<unknown> => command('/url', { url });

export const back = (): Promise<unknown> => command('/back', {});
export const showTab = (handle: string): Promise<unknown> => command('/window', { handle });
export const closeTab = (): Promise<unknown> => command('/window', {}, 'DELETE');

/** Opens a tab, and directs the following commands to it. */
export async function newTab(): Promise<string> {
  const { handle } = (await command('/window/new', { type: 'tab' })) as { handle: string };
  await showTab(handle);
  return handle;
}

export async function setOffline(offline: boolean): Promise<void> {
  await command('/goog/cdp/execute', { cmd: 'Network.enable', params: {} });
  const params = { offline, latency: 0, downloadThroughput: -1, uploadThroughput: -1 };
  await command('/goog/cdp/execute', { cmd: 'Network.emulateNetworkConditions', params });
}

export function setLifecycle(state: 'frozen' | 'active'): Promise<unknown> {
  return command('/goog/cdp/execute', { cmd: 'Page.setWebLifecycleState', params: { state } });
}

/** Runs a function in the page, where it has only its arguments and the page's globals. */
export async function inPage<Given extends unknown[], Result>(work: (...given: Given) => Result, ...args: Given): Promise<Awaited<Result>> {
  return (await command('/execute/sync', { script: `return (${String(work)})(...arguments)`, args })) as Awaited<Result>;
}
