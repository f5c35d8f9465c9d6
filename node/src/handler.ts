// Decides whether a handler has finished its work, or has only started it.

import { ChildProcess } from 'node:child_process';
import { Stream } from 'node:stream';
import { types } from 'node:util';
import { Worker } from 'node:worker_threads';
import { type Handler, Reject, Retry } from './job.js';

const GENERATOR = 'the handler is a generator, so its body would not run; remove `*` and `yield`';
const ADVICE = 'make it an async function that awaits the end of its work';
const CALLBACK =
  `the handler has a second parameter and returns no promise, but gets no callback; ${ADVICE}`;

/** Searching so many values for each job costs less than the job's delivery. */
const SMALL_COLLECTION_MAX = 1_000;
/**
 * Larger collections that had no work in them. One that is returned again is the program's state,
 * as from `Map.set`, and searching it would make each job as slow as the state is large.
 */
const states = new WeakSet<object>();

/** Refuses a handler whose body would not run. */
export function checkHandler(handler: Handler<never>): void {
  if (typeof handler !== 'function') throw new TypeError('the handler must be a function');
  if (types.isGeneratorFunction(handler)) throw new TypeError(GENERATOR);
}

/**
 * Waits for the handler and for a collection of promises that it returns, and throws their failure.
 * Returns an error if the handler has returned work that cannot be awaited.
 */
export async function callHandler<Given>(handler: Handler<Given>, job: Given): Promise<TypeError | undefined> {
  const returned = handler(job);
  const parts = partsOf(await returned);
  const hasPromises = parts.some(isThenable);

  for (const result of hasPromises ? await awaitAll(parts) : parts) {
    if (isAnswer(result)) throw result;
    if (types.isGeneratorObject(result)) return new TypeError(GENERATOR);

    const work = unfinishedWork(result);
    if (work) return new TypeError(`the handler has returned ${work}; ${ADVICE}`);
  }

  // Only the result tells an optional parameter from a callback.
  const expectsCallback = handler.length > 1 && !isThenable(returned) && !hasPromises;
  return expectsCallback ? new TypeError(CALLBACK) : undefined;
}

/** The values of a collection that decide about the job, or else the result itself. */
function partsOf(result: unknown): unknown[] {
  if (typeof result !== 'object' || result === null || states.has(result)) return [];

  if (Array.isArray(result)) return search(result, result.flat(), concernsJob);
  // The other values of these, such as a process in a program's state, are no work of this job.
  if (result instanceof Set || result instanceof Map) {
    return search(result, Array.from<unknown>(result.values()).flat(), isOutcome);
  }
  if (Object.getPrototypeOf(result) === Object.prototype) {
    return search(result, Object.values(result), types.isPromise);
  }
  return [result];
}

function search(owner: object, values: unknown[], wanted: (value: unknown) => boolean): unknown[] {
  const found = values.filter(wanted);
  if (found.length === 0 && values.length > SMALL_COLLECTION_MAX) states.add(owner);
  return found;
}

function concernsJob(value: unknown): boolean {
  return isOutcome(value) || types.isGeneratorObject(value) || unfinishedWork(value) !== undefined;
}

function isOutcome(value: unknown): boolean {
  return isThenable(value) || isAnswer(value);
}

function isAnswer(value: unknown): value is Retry | Reject {
  return value instanceof Retry || value instanceof Reject;
}

/** Query builders and promise libraries have their own classes. */
function isThenable(value: unknown): boolean {
  return typeof (value as { then?: unknown } | null | undefined)?.then === 'function';
}

/** Fails only after all have ended, so that no part of a job runs beside its next attempt. */
async function awaitAll(parts: unknown[]): Promise<unknown[]> {
  return (await Promise.allSettled(parts)).map((part) => {
    if (part.status === 'rejected') throw part.reason;
    return part.value;
  });
}

function unfinishedWork(result: unknown): string | undefined {
  if (typeof result !== 'object' || result === null) return undefined;

  if (result instanceof ChildProcess && result.exitCode === null && result.signalCode === null) return 'a running process';
  if (result instanceof Worker && result.threadId >= 0) return 'a running thread';
  // Other streams are no work: some loggers are streams, and return themselves.
  if (result instanceof Stream && result.listenerCount('unpipe') > 0) return 'the destination of an unfinished pipe';
  return undefined;
}
