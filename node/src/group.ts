import { text } from 'node:stream/consumers';
import { types } from 'node:util';
import { onAbort } from './aborts.js';
import { fromProblem, isError, type Outcome, QuorateError, textOf, UnusableGateway, withCauses } from './errors.js';
import type { Call, Gateways } from './gateways.js';
import { check, type OrNull, pathOf, STRINGS, wholeMs, withoutNulls } from './options.js';
import { StoredRecord, type WireRecord } from './records.js';
import { WebSocket } from './websocket.js';

/** The settings that all members of a group share. A duration may have a unit, such as `5s`. */
export interface GroupSettings {
  /**
   * `none` is a work queue, and `key` one that keeps the order of each key. Default: `partition`.
   */
  order?: 'partition' | 'none' | 'key';
  from?: 'earliest' | 'latest' | `time:${string}`;
  retry_attempts_max?: number;
  retry_backoff_ms?: number | string;
  dead_letter?: string;
  release?: boolean;
  priority?: boolean;
}

export interface RunOptions {
  /**
   * Handlers at a time, from 1 (the default) to 1,000. In partition order, each partition has at
   * most one.
   */
  parallel?: number;
  /** A new group gets these. If the group exists with others, `run` fails. */
  settings?: OrNull<GroupSettings>;
  /** Called each time the group has accepted this member. */
  onConnect?: (gateway: string) => void;
  /** Stops the member. A handler that throws after the abort is charged no attempt. */
  signal?: AbortSignal;
}

export interface Job extends StoredRecord {
  /** From 1. */
  readonly attempt: number;
  /**
   * The same in every delivery to this group: the id of a message that the handler publishes, or a
   * unique key in a database. With a gateway before version 0.6, reading it ends `run`.
   */
  readonly resultId: string;
  /**
   * Like `resultId`, but the same for all groups: if two of them publish with it to one topic, the
   * messages of one are dropped as duplicates.
   */
  readonly derivedId: string;
  /** Aborted when the connection is lost: the job is delivered again, whatever the handler does. */
  readonly signal: AbortSignal;
}

export type Handler = (job: Job) => unknown;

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

  constructor(message?: string, delayMs?: number) {
    super(message);
    this.delayMs = delayMs === undefined || (delayMs as unknown) === null ? undefined : wholeMs('delayMs', delayMs);
  }
}

interface Work {
  group: string;
  topics: string[];
  handler: Handler;
}

type Delivery = Omit<WireRecord, 'id' | 'timestamp'> & {
  type: 'event';
  ts: string;
  message: { id: string | null; payload?: string | null; payload_base64?: string };
  attempt: number;
  derived_id: string;
  result_id?: string;
  receipt: string;
};
type Refusal = { type: 'error'; error: { code: string; message: string }; qrt: string; retryable: boolean; outcome: Outcome };
type Inherited = { name: string; value: string; ignored_because?: string };
type Confirmation = { type: 'ack'; warnings?: string[]; inherited?: Inherited[] };
type Notice = { type: 'info'; msg: string; topic: string; partition: number; from: number; to: number; reason: string };
type SocketMessage = (Delivery | Refusal | Confirmation | Notice) & { request_id?: string };

/** The gateway's limit of unanswered records. */
const PARALLEL_MAX = 1_000;
/** Keeps an answer far below the gateway's limit for a message, which would end the connection. */
const REASON_BYTES_MAX = 1_000;
/** The wait before an answer is repeated that the gateway's limit of requests has refused. */
const THROTTLED_PAUSE_MS = 200;
/** How often a member looks for a new token. */
const TOKEN_CHECK_MS = 500;
const UNKNOWN_GROUP = 'QRT-0410';
const NO_RESULT_ID = '`job.resultId` needs a gateway of version 0.6 or newer; upgrade the brokers';
const GENERATOR = 'the handler is a generator, so its body would not run; remove `*` and `yield`';

export async function run(gateways: Gateways, work: Work, options?: OrNull<RunOptions>): Promise<void> {
  const { parallel = 1, settings: given, onConnect, signal } = gateways.options<RunOptions>('run', options);
  const settings = given && withoutNulls(given);
  const { group, topics } = work;
  const path = pathOf('group', group);
  check('the topics', topics, STRINGS);
  if (!Number.isInteger(parallel) || parallel < 1 || parallel > PARALLEL_MAX) {
    throw new RangeError(`parallel is ${parallel}; it must be a whole number from 1 to ${PARALLEL_MAX}`);
  }
  // Otherwise each job would fail an attempt.
  if (typeof work.handler !== 'function') throw new TypeError('the handler must be a function');
  if (types.isGeneratorFunction(work.handler)) throw new TypeError(GENERATOR);
  const call: Call = { what: `consuming as group ${group}`, signal };
  try {
    if (settings) {
      const request = { method: 'PUT', path, body: JSON.stringify(settings) };
      await gateways.retry(call, async (send) => text(await send(request)));
    }
    for (;;) {
      const { socket, messages, reply, gateway, token } = await gateways.retry(call, async (send, gateway, token) => {
        if (call.endless) {
          // A join would create a group that was deleted meanwhile, and start over. It reports all
          // other errors itself.
          const described = await send({ method: 'GET', path: `${path}?partial=true` }).then(text, (error: unknown) => error);
          if (described instanceof QuorateError && described.code === UNKNOWN_GROUP) throw described;
        }
        const socket = await WebSocket.open(send);
        socket.send({ type: 'join', group, topics, max: parallel, one_per_partition: true, raw: true });
        const messages = socket.messages<SocketMessage>();
        const { value: reply } = await messages.next();
        if (reply?.type === 'ack') return { socket, messages, reply, gateway, token };
        await messages.return();
        throw reply?.type === 'error' ? fromRefusal(reply) : new Error('the gateway has not confirmed the join');
      });
      try {
        if (!call.endless) for (const warning of warningsOf(reply, settings)) gateways.warn(`group ${group}: ${warning}`);
        onConnect?.(gateway);
      } catch (error) {
        socket.close();
        await messages.return();
        throw error;
      }
      call.endless = true;
      const member = new Member(gateways, socket, work, parallel, signal);
      await member.serve(messages, token).catch((cause: unknown) => {
        if (member.mistake) throw member.mistake;
        if (member.lostAtStop > 0) {
          const message = `${call.what}: ${unconfirmed(member.lostAtStop)}`;
          throw new QuorateError(message, { code: 'EUNCONFIRMED', outcome: 'unknown' });
        }
        return gateways.recover(call, gateway, cause);
      });
    }
  } catch (error) {
    if (!signal?.aborted || error !== signal.reason) throw error;
  }
}

/** The handlers and answers of one connection. */
class Member {
  /** Set if the handler cannot work. The member stops as after an abort. */
  mistake: Error | undefined;
  /** The answers for which the stopping member has got a refusal, or no reply. */
  lostAtStop = 0;
  /** The gateway sends more than `parallel` jobs only if it has withdrawn some, as in a reset. */
  readonly #waiting: Delivery[] = [];
  readonly #running = new Map<Promise<void>, AbortController>();
  /** Requests without a reply, by their ids. */
  readonly #requests = new Map<string, { type: string }>();
  /** Those that answer a job. Their id is its receipt. */
  readonly #unconfirmed = new Set<string>();
  #stopTimer: NodeJS.Timeout | undefined;
  #hasSentStop = false;
  #hasEnded = false;

  constructor(
    private readonly gateways: Gateways,
    private readonly socket: WebSocket,
    private readonly work: Work,
    private readonly parallel: number,
    private readonly stop: AbortSignal | undefined,
  ) {}

  /**
   * Throws why the connection has ended. Waits for the handlers first, so that no job runs beside
   * its own repetition. `token` has opened the connection.
   */
  async serve(messages: AsyncIterable<SocketMessage>, token: string | undefined): Promise<void> {
    const unwatch = this.stop && onAbort(this.stop, this.#advance);
    const renewing = this.gateways.credentials.isRenewable ? this.#keepRenewing(token) : undefined;
    try {
      this.#advance();
      for await (const message of messages) {
        this.#receive(message);
        this.#advance();
      }
    } finally {
      this.#hasEnded = true;
      unwatch?.();
      clearInterval(renewing);
      clearTimeout(this.#stopTimer);
      for (const job of this.#running.values()) job.abort();
      await Promise.all(this.#running.keys());
      const { size } = this.#unconfirmed;
      if (size > 0) this.#warn(unconfirmed(size));
      if (this.#isStopping) this.lostAtStop += size;
    }
  }

  /** A connection ends with its token, which would interrupt the running jobs. */
  #keepRenewing(sent: string | undefined): NodeJS.Timeout {
    const renew = (token: string | undefined): void => {
      if (token !== sent) this.#request('renew', { type: 'renew', token: (sent = token) });
    };
    const look = (): void => {
      this.gateways.credentials.token().then(renew, (error: unknown) => this.#warn(textOf(error), error));
    };
    return setInterval(look, TOKEN_CHECK_MS).unref();
  }

  #receive(message: SocketMessage): void {
    const { request_id: id } = message;
    if (message.type === 'event') {
      this.#waiting.push(message);
    } else if (message.type === 'info') {
      const { msg, topic, partition, from, to, reason } = message;
      if (msg === 'gap') this.#warn(`${topic}/${partition} lacks the offsets ${from} to ${to - 1}: ${reason}`);
    } else if (id === undefined) {
      if (message.type === 'error') throw fromRefusal(message);
    } else if (message.type === 'error' && message.error.code === 'THROTTLED') {
      setTimeout(() => this.#send(id), THROTTLED_PAUSE_MS).unref();
    } else {
      const type = this.#requests.get(id)?.type ?? 'settle';
      this.#requests.delete(id);
      if (this.#unconfirmed.delete(id) && message.type === 'error' && this.#isStopping) this.lostAtStop++;
      // A gateway of version 0.4 knows no `stop`, and gives the jobs back when the member leaves.
      if (message.type !== 'error' || (type === 'stop' && message.error.code === 'BAD_REQUEST')) return;
      const what = type === 'settle' ? 'an answer was not stored' : `the gateway has refused \`${type}\``;
      this.#warn(`${what}: ${message.error.message}`, fromRefusal(message));
    }
  }

  get #isStopping(): boolean {
    return Boolean(this.mistake ?? this.stop?.aborted);
  }

  /** Starts the jobs that may run, or leaves the group once nothing is left to wait for. */
  readonly #advance = (): void => {
    if (this.#hasEnded) return;
    while (!this.#isStopping && this.#running.size < this.parallel) {
      const delivery = this.#waiting.shift();
      if (!delivery) return;
      const lost = new AbortController();
      // The handler starts once it is counted, because it may abort `stop` at once.
      const handled = Promise.resolve().then(async () => {
        await this.#handle(delivery, lost.signal);
        this.#running.delete(handled);
        this.#advance();
      });
      this.#running.set(handled, lost);
    }
    if (!this.#isStopping) return;
    if (this.#running.size > 0) {
      // Otherwise each answer would bring another job.
      if (!this.#hasSentStop) this.#request('stop', { type: 'stop', group: this.work.group });
      this.#hasSentStop = true;
      for (const { receipt } of this.#waiting.splice(0)) this.#requeue(receipt);
      return;
    }
    this.#stopTimer ??= setTimeout(() => this.socket.abort(), this.gateways.timeoutMs);
    if (this.#unconfirmed.size === 0) this.socket.close();
  };

  async #handle(delivery: Delivery, signal: AbortSignal): Promise<void> {
    const { message, ts, receipt, attempt, derived_id: derivedId, result_id: resultId = '' } = delivery;
    const wire = { ...delivery, id: message.id, timestamp: ts, value: message.payload, value_base64: message.payload_base64 };
    const { handler } = this.work;
    let answer: object = { ack: [receipt] };
    try {
      const job = Object.assign(new StoredRecord(wire), { attempt, derivedId, resultId, signal });
      if (!resultId) Object.defineProperty(job, 'resultId', { enumerable: false, get: () => this.#refuseResultId() });
      const result = await handler(job);
      if (types.isGeneratorObject(result)) {
        this.mistake = new TypeError(GENERATOR);
        this.#requeue(receipt);
        return;
      }
    } catch (error) {
      const place = `${wire.topic}/${wire.partition}@${wire.offset}`;
      // Each library has its own error for a cancellation, and programs wrap them in others.
      if (signal.aborted || (this.#isStopping && !(error instanceof Reject))) {
        if (!isCancellation(error, [signal, this.stop])) this.#warn(`${place} has failed after an abort: ${withCauses(textOf(error), error)}`, error);
        this.#requeue(receipt);
        return;
      }
      const isAnswer = error instanceof Reject || error instanceof Retry;
      // Buffer also replaces unpaired surrogates, which the gateway would refuse.
      const why = Buffer.from(withCauses(isAnswer ? error.message : textOf(error), error)).toString('utf8', 0, REASON_BYTES_MAX) || undefined;
      const delay_ms = error instanceof Retry ? error.delayMs : undefined;
      answer = { [error instanceof Reject ? 'reject' : 'nack']: [{ receipt, why, delay_ms }] };
      if (!isAnswer) this.#warn(`attempt ${attempt} of ${place} has failed: ${why ?? ''}`, error);
    }
    this.#unconfirmed.add(receipt);
    this.#request(receipt, { type: 'settle', ...answer });
  }

  /** With `undefined` as its id, a result would get a random one, and could be stored twice. */
  #refuseResultId(): never {
    this.mistake = new QuorateError(NO_RESULT_ID, { code: 'EPROTO' });
    throw this.mistake;
  }

  /** Gives a job back without an attempt. The end of the connection does that too. */
  #requeue(receipt: string): void {
    this.#request(receipt, { type: 'stop', group: this.work.group, requeue: [receipt] });
  }

  #request(id: string, request: { type: string } & Record<string, unknown>): void {
    this.#requests.set(id, request);
    this.#send(id);
  }

  #send(id: string): void {
    const request = this.#requests.get(id);
    if (request) this.socket.send({ ...request, request_id: id });
  }

  #warn(message: string, cause?: unknown): void {
    this.gateways.warn(`group ${this.work.group}: ${message}`, cause);
  }
}

function unconfirmed(answers: number): string {
  return `${answers} answers were not confirmed; their jobs may be delivered again`;
}

/** Whether an error after an abort says nothing new, so that it needs no warning. */
function isCancellation(error: unknown, signals: (AbortSignal | undefined)[]): boolean {
  if (error instanceof Retry || (isError(error) && /Abort|Cancel/.test(error.name))) return true;
  return signals.some((signal) => signal?.aborted && [error, isError(error) && error.cause].includes(signal.reason));
}

function warningsOf({ warnings = [], inherited = [] }: Confirmation, asked: GroupSettings = {}): string[] {
  const settings = inherited.flatMap(({ name, value, ignored_because: why }) => {
    if (why) return `${name} = ${value} has no effect: ${why}`;
    // The settings were a request of their own, so the gateway reports them too.
    return name in asked ? [] : `this member inherits ${name} = ${value}`;
  });
  return [...warnings, ...settings];
}

function fromRefusal({ error, qrt: code, retryable, outcome }: Refusal): QuorateError {
  if (/^unknown field `(one_per_partition|raw)`/.test(error.message)) {
    return new UnusableGateway('`run` needs a gateway of version 0.4 or newer; upgrade this broker', { code });
  }
  const status = ['UNAVAILABLE', 'TIMEOUT'].includes(error.code) ? 503 : 400;
  return fromProblem({ status, code, detail: error.message, retryable, outcome });
}
