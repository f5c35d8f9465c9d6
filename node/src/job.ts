import { wholeDelayMs } from './options.js';
import type { StoredRecord } from './records.js';

export interface Job extends StoredRecord {
  /** From 1. */
  readonly attempt: number;
  /**
   * The same in every delivery to this group: the id of a message that the handler publishes, or a
   * unique key in a database.
   */
  readonly resultId: string;
  /**
   * Like `resultId`, but the same for all groups: if two of them publish with it to one topic, the
   * messages of one are dropped as duplicates.
   */
  readonly derivedId: string;
  /**
   * Aborted when the job is taken from this worker: by an operator, after `handle_timeout_ms`, or
   * after a lost connection. A job of a work queue survives the last if the worker reaches a
   * gateway again within 10 s.
   */
  readonly signal: AbortSignal;
}

/** What `run` passes to its handler. */
export interface RunningJob extends Job {
  /**
   * The id of one of several results, the same as `result_id(number)` in the other clients. Number
   * 0 is `resultId`.
   */
  readonly resultIdOf: (number: number) => string;
  /** Restarts `handle_timeout_ms`. Resolves to false if the job was taken from this worker. */
  readonly extend: () => Promise<boolean>;
}

/** What `runBatches` passes to its handler, in an array. */
export interface BatchJob extends RunningJob {
  /**
   * Fails this job when the handler ends, as if a handler of `run` had thrown the error. In
   * partition order, the later jobs of its partition then come again too, unless it is a `Reject`.
   */
  readonly fail: (error: unknown) => void;
}

export type Handler<Given = Job> = (job: Given) => unknown;

/** Thrown by a handler: parks the job, or makes it a dead letter, without further attempts. */
export class Reject extends Error {
  override name = 'Reject';
}

/**
 * Thrown by a handler: fails the attempt without a warning. `delayMs` replaces the backoff of the
 * group.
 */
export class Retry extends Error {
  override name = 'Retry';
  readonly delayMs: number | undefined;

  constructor(delayMs: number);
  constructor(message?: string, delayMs?: number);
  constructor(first?: string | number, second?: number | null) {
    super(typeof first === 'number' ? undefined : first);
    const delayMs = second ?? (typeof first === 'number' ? first : undefined);
    this.delayMs = delayMs === undefined ? undefined : wholeDelayMs(delayMs);
  }
}
