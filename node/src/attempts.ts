// Calls a handler, and turns its result into an answer for each of its jobs.

import { isError, textOf, withCauses } from './errors.js';
import type { Gateways } from './gateways.js';
import { callHandler } from './handler.js';
import { type BatchJob, type Handler, Reject, Retry, type RunningJob } from './job.js';
import type { RecordEvent } from './socket-messages.js';
import { HandlerBatchJob, HandlerJob, type JobOwner, type TakenJob } from './taken-job.js';
import { type AttemptSpan, telemetry } from './telemetry.js';

export type Delivery = RecordEvent & {
  attempt: number;
  derived_id: string;
  result_id: string;
  id_seed: string;
  receipt: string;
};

export interface Answer {
  delivery: Delivery;
  kind: 'ack' | 'nack' | 'reject' | 'requeue';
  why?: string;
  delayMs?: number;
}

/** What attempts need from their member. */
export interface AttemptContext extends JobOwner {
  gateways: Gateways;
  stop: AbortSignal | undefined;
  warn(message: string, cause?: unknown): void;
}

/** Keeps an answer far below the gateway's limit for a message, which would end the connection. */
const REASON_BYTES_MAX = 1_000;

export class Attempts {
  /** Set if the handler cannot work. The member stops as after an abort. */
  mistake: Error | undefined;

  constructor(private readonly context: AttemptContext) {}

  get isStopping(): boolean {
    return Boolean(this.mistake ?? this.context.stop?.aborted);
  }

  async ofJob(handler: Handler<RunningJob>, taken: TakenJob): Promise<Answer> {
    const { delivery } = taken;
    let span: AttemptSpan | undefined;
    try {
      const job = new HandlerJob(taken, this.context);
      span = this.#spanOf(job);

      const mistake = await (span ? span.run(() => callHandler(handler, job)) : callHandler(handler, job));
      if (!mistake) return { delivery, kind: 'ack' };
      span?.fail('cancelled', mistake.message);
      this.mistake = mistake;
      return { delivery, kind: 'requeue' };
    } catch (error) {
      return this.#failed(taken, error, span, `attempt ${delivery.attempt} of ${placeOf(delivery)}`);
    } finally {
      span?.end();
    }
  }

  async ofBatch(handler: Handler<BatchJob[]>, batch: TakenJob[]): Promise<Answer[]> {
    const failures = new Map<TakenJob, unknown>();
    let hasEnded = false;
    const jobs = batch.map((taken) => {
      const fail = (error: unknown): void => {
        if (hasEnded) throw new Error(`${placeOf(taken.delivery)} is answered; call \`fail\` before the handler ends`);
        failures.set(taken, error);
      };
      return new HandlerBatchJob(taken, this.context, fail);
    });
    const spans = jobs.map((job) => this.#spanOf(job));

    let thrown: { error: unknown } | undefined;
    let mistake: Error | undefined;
    try {
      mistake = await callHandler(handler, jobs);
      this.mistake ??= mistake;
    } catch (error) {
      thrown = { error };
    }
    hasEnded = true;

    // The failure of a batch gets one warning.
    let isReported = false;
    return batch.map((taken, at) => {
      const [{ delivery }, span] = [taken, spans[at]];
      let answer: Answer = { delivery, kind: mistake ? 'requeue' : 'ack' };

      if (mistake) {
        span?.fail('cancelled', mistake.message);
      } else if (failures.has(taken)) {
        answer = this.#failed(taken, failures.get(taken), span, `attempt ${delivery.attempt} of ${placeOf(delivery)}`);
      } else if (thrown) {
        const what = isReported ? undefined : `a batch of ${batch.length} with attempt ${delivery.attempt} of ${placeOf(delivery)}`;
        answer = this.#failed(taken, thrown.error, span, what);
        isReported = true;
      }
      span?.end();
      return answer;
    });
  }

  /** `what` is the subject of the warning, if there is to be one. */
  #failed(taken: TakenJob, error: unknown, span: AttemptSpan | undefined, what: string | undefined): Answer {
    const { context } = this;
    const { delivery } = taken;
    // Each library has its own error for a cancellation, and programs wrap them in others.
    if (taken.isLost || (this.isStopping && !(error instanceof Reject))) {
      span?.fail('cancelled');
      if (what && !isCancellation(error, [taken.signal, context.stop])) {
        context.warn(`${placeOf(delivery)} has failed after an abort: ${withCauses(textOf(error), error)}`, error);
      }
      return { delivery, kind: 'requeue' };
    }

    const isAnswer = error instanceof Reject || error instanceof Retry;
    const why = shortened(withCauses(isAnswer ? error.message : textOf(error), error)) || undefined;
    const delayMs = error instanceof Retry ? error.delayMs : undefined;

    const kind = error instanceof Reject ? 'reject' : 'nack';
    span?.fail(kind, why, error);
    if (what && !isAnswer) context.warn(`${what} has failed: ${why ?? ''}`, error);
    return { delivery, kind, why, delayMs };
  }

  #spanOf(job: RunningJob): AttemptSpan | undefined {
    return telemetry.recorder?.attempt(this.context.gateways.host, this.context.group, job);
  }
}

/** Cuts a reason in the middle, because its causes are at its end. */
function shortened(reason: string): string {
  // Buffer also replaces unpaired surrogates, which the gateway would refuse.
  const bytes = Buffer.from(reason);
  if (bytes.length <= REASON_BYTES_MAX) return bytes.toString();

  const half = REASON_BYTES_MAX / 2;
  return `${bytes.subarray(0, half).toString()}...${bytes.subarray(-half).toString()}`;
}

export function placeOf({ topic, partition, offset }: Delivery): string {
  return `${topic}/${partition}@${offset}`;
}

/** Whether an error after an abort says nothing new, so that it needs no warning. */
function isCancellation(error: unknown, signals: (AbortSignal | undefined)[]): boolean {
  if (error instanceof Retry || (isError(error) && /Abort|Cancel/.test(error.name))) return true;
  return signals.some((signal) => signal?.aborted && [error, isError(error) && error.cause].includes(signal.reason));
}
