// What the shared code needs from Node. The build for pages takes each NAME.browser.ts instead of
// NAME.ts, and is checked without the types of Node.

import { AsyncResource } from 'node:async_hooks';
import { createHash } from 'node:crypto';
import { setMaxListeners } from 'node:events';
import { uptime } from 'node:os';
import * as timers from 'node:timers';
import { types } from 'node:util';

export { randomUUID } from 'node:crypto';
export { setImmediate as nextTurn } from 'node:timers/promises';
export { inspect } from 'node:util';
export { onExit } from './exits.js';

// A bundler replaces the modules above by empty ones.
if (typeof process === 'undefined') throw new Error("in a web page, import from 'quorate/browser'");

/** The bytes that a program gets. */
export type Binary = Buffer;

export const { isDate, isUint8Array } = types;
export const concat = (parts: Uint8Array[]): Binary => Buffer.concat(parts);
export const fromBase64 = (text: string): Binary => Buffer.from(text, 'base64');
export const toBase64 = (bytes: Uint8Array): string => toBinary(bytes).toString('base64');
export const fromHex = (text: string): Binary => Buffer.from(text, 'hex');
export const toHex = (bytes: Binary): string => bytes.toString('hex');
export const toText = (bytes: Binary, start?: number, end?: number): string => bytes.toString('utf8', start, end);
export const byteLength = (text: string): number => Buffer.byteLength(text);
export const sha1 = (bytes: Uint8Array): Binary => createHash('sha1').update(bytes).digest();

export function toBinary(bytes: string | Uint8Array): Binary {
  return typeof bytes === 'string' ? Buffer.from(bytes) : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}

/** Returns a function that runs work in the present asynchronous context, and so in its trace. */
export function captureCaller(): <T>(work: () => T) => T {
  const resource = new AsyncResource('quorate');
  return (work) => resource.runInAsyncScope(work);
}

/** Runs work that many calls share, outside the trace of the one that starts it. */
export const outsideCaller = captureCaller();

/** A timer that also fires under the fake timers of Jest. Returns the function that cancels it. */
export function setRealTimeout(callback: () => void, ms: number): () => void {
  const timer = timers.setTimeout(callback, ms);
  return () => timers.clearTimeout(timer);
}

/** Some systems give the uptime in whole seconds. */
const UPTIME_STEP_MS = 1_000;
let firstUptimeAheadMs: number | undefined;
let seenWallAheadMs = -Infinity;
let suspendedMs = 0;

/**
 * A monotonic time that includes suspends, which `performance.now` leaves out. The uptime is slow
 * to read, so it is asked only after a jump of the wall clock.
 */
export function steadyMs(): number {
  const now = performance.now();
  const wallAheadMs = Date.now() - now;
  if (Math.abs(wallAheadMs - seenWallAheadMs) > UPTIME_STEP_MS) {
    seenWallAheadMs = wallAheadMs;
    const uptimeAheadMs = uptime() * 1000 - now;
    firstUptimeAheadMs ??= uptimeAheadMs;
    suspendedMs = Math.max(suspendedMs, uptimeAheadMs - firstUptimeAheadMs - UPTIME_STEP_MS);
  }
  return now + suspendedMs;
}

export const allowListeners = (signal: AbortSignal): void => setMaxListeners(0, signal);
/** A timer that does not keep the process alive. */
export const setBackgroundTimeout = (callback: () => void, ms: number): NodeJS.Timeout => setTimeout(callback, ms).unref();

export const defaultGateways = (): string[] => process.env.QUORATE_GATEWAY_URL?.split(',') ?? [];
export const PLAIN_HTTP_HOSTS: string[] = [];
export const NO_GATEWAY = 'no gateway: pass `gateways`, or set QUORATE_GATEWAY_URL';

export const emitWarning = ({ message }: Error): void => process.emitWarning(message, 'QuorateWarning');
/** `process.emitWarning` prints in the next tick, which an exiting process does not have. */
export const printWarning = (message: string): void => void process.stderr.write(`QuorateWarning: ${message}\n`);
