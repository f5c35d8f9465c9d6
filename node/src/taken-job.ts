// A job that a member has started, and the object by which its handler knows it.

import type { Delivery } from './attempts.js';
import type { RunningJob } from './job.js';
import { messageId } from './message.js';
import { check, UINT32 } from './options.js';
import { StoredRecord } from './records.js';
import { wireOf } from './socket-messages.js';

export class TakenJob {
  #isLost = false;
  #controller: AbortController | undefined;

  constructor(readonly delivery: Delivery) {}

  /** Whether the job was taken from the member. */
  get isLost(): boolean {
    return this.#isLost;
  }

  /** Made at its first use, because it costs more than the rest of a small job. */
  get signal(): AbortSignal {
    this.#controller ??= new AbortController();
    if (this.#isLost) this.#controller.abort();
    return this.#controller.signal;
  }

  lose(): void {
    this.#isLost = true;
    this.#controller?.abort();
  }
}

/** What a job needs from its member. */
export interface JobOwner {
  group: string;
  extend(receipt: string): Promise<boolean>;
}

/**
 * Its functions come from getters. So a handler can destructure them, and a copy of the job has none
 * and can go to a worker thread.
 */
export class HandlerJob extends StoredRecord implements RunningJob {
  /** An own property, so that a copy of the job has the signal too. */
  static readonly #SIGNAL = {
    enumerable: true,
    configurable: true,
    get(this: HandlerJob): AbortSignal {
      return this.#taken.signal;
    },
  };

  readonly attempt: number;
  readonly derivedId: string;
  readonly resultId: string;
  declare readonly signal: AbortSignal;
  readonly #taken: TakenJob;
  readonly #owner: JobOwner;

  constructor(taken: TakenJob, owner: JobOwner) {
    super(wireOf(taken.delivery));
    this.attempt = taken.delivery.attempt;
    this.derivedId = taken.delivery.derived_id;
    this.resultId = taken.delivery.result_id;
    this.#taken = taken;
    this.#owner = owner;
    Object.defineProperty(this, 'signal', HandlerJob.#SIGNAL);
  }

  get resultIdOf(): RunningJob['resultIdOf'] {
    return (number) => {
      check('the number of a result', number, UINT32);
      return messageId(`${this.#taken.delivery.id_seed}\n${number}\n${this.#owner.group}`);
    };
  }

  get extend(): RunningJob['extend'] {
    return async () => !this.#taken.isLost && this.#owner.extend(this.#taken.delivery.receipt);
  }
}

export class HandlerBatchJob extends HandlerJob {
  readonly #fail: (error: unknown) => void;

  constructor(taken: TakenJob, owner: JobOwner, fail: (error: unknown) => void) {
    super(taken, owner);
    this.#fail = fail;
  }

  get fail(): (error: unknown) => void {
    return this.#fail;
  }
}
