// Decides whether a handler has finished its work, or has only started it.

import { ChildProcess } from 'node:child_process';
import { Stream } from 'node:stream';
import { types } from 'node:util';
import { Worker } from 'node:worker_threads';
import { type Handler, Reject, Retry, type RunningJob } from './job.js';

const GENERATOR = 'the handler is a generator, so its body would not run; remove `*` and `yield`';
const ADVICE = 'make it an async function that awaits the end of its work';

/** Refuses a handler that would fail each job, or return before its work is done. */
export function checkHandler(handler: Handler<RunningJob>): void {
  if (typeof handler !== 'function') throw new TypeError('the handler must be a function');
  if (handler.length > 1 && !types.isAsyncFunction(handler)) {
    throw new TypeError(`the handler has a second parameter, but gets no callback; ${ADVICE}`);
  }
  if (types.isGeneratorFunction(handler)) throw new TypeError(GENERATOR);
}

/**
 * Waits for the handler and for a collection of promises that it returns, and throws their failure.
 * Returns an error if the handler has returned work that cannot be awaited.
 */
export async function callHandler(handler: Handler<RunningJob>, job: RunningJob): Promise<TypeError | undefined> {
  const returned = await handler(job);
  const parts = partsOf(returned);
  const results = parts ? await awaitAll(parts.flat()) : [returned];

  for (const result of results) {
    if (result instanceof Retry || result instanceof Reject) throw result;
    if (types.isGeneratorObject(result)) return new TypeError(GENERATOR);

    const work = unfinishedWork(result);
    if (work) return new TypeError(`the handler has returned ${work}; ${ADVICE}`);
  }
  return undefined;
}

/** The values of an array, a set, or a map, and the promises of a plain object. */
function partsOf(result: unknown): unknown[] | undefined {
  if (Array.isArray(result) || result instanceof Set || result instanceof Map) return [...(result as { values(): Iterable<unknown> }).values()];
  if (typeof result === 'object' && result !== null && Object.getPrototypeOf(result) === Object.prototype) {
    // Its other values, such as a timer in a program's state, are no work of this job.
    return Object.values(result).filter(types.isPromise);
  }
  return undefined;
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
  if ('hasRef' in result && 'unref' in result) return 'a timer';
  return undefined;
}
