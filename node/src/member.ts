import { onAbort } from './aborts.js';
import { fromProblem, isError, type Outcome, QuorateError, textOf, UnusableGateway, withCauses } from './errors.js';
import { onExit } from './exits.js';
import type { Gateways } from './gateways.js';
import { callHandler } from './handler.js';
import type { HandlerStarts } from './handler-starts.js';
import { type Handler, Reject, Retry, type RunningJob } from './job.js';
import { messageId } from './message.js';
import { check, LIKELY_DELAY_MAX_MS, UINT32, UNLIKELY_DELAY } from './options.js';
import { StoredRecord, type WireRecord } from './records.js';
import { type AttemptSpan, telemetry } from './telemetry.js';
import type { WebSocket } from './websocket.js';

export interface Work {
  group: string;
  topics: string[];
  handler: Handler<RunningJob>;
  starts: HandlerStarts;
}

type Delivery = Omit<WireRecord, 'id' | 'timestamp'> & {
  type: 'event';
  ts: string;
  message: { id: string | null; payload?: string | null; payload_base64?: string };
  attempt: number;
  derived_id: string;
  result_id?: string;
  id_seed?: string;
  receipt: string;
};
type Refusal = { type: 'error'; error: { code: string; message: string }; qrt: string; retryable: boolean; outcome: Outcome };
type Inherited = { name: string; value: string; ignored_because?: string };
export type Confirmation = { type: 'ack'; warnings?: string[]; inherited?: Inherited[]; lease_ms?: number };
type Notice = { type: 'info'; msg: 'gap' | 'draining'; topic: string; partition: number; from: number; to: number; reason: string };
type Loss = { type: 'info'; msg: 'lost'; receipt: string };
export type SocketMessage = (Delivery | Refusal | Confirmation | Notice | Loss) & { request_id?: string };

/** A WebSocket on which the gateway has confirmed the join. */
export interface Connection {
  socket: WebSocket;
  messages: AsyncGenerator<SocketMessage, void>;
  reply: Confirmation;
  /** Whether the gateway has accepted `resume`, as it does from version 0.7 on. */
  resumes: boolean;
  gateway: string;
  /** The token that has opened it. */
  token: string | undefined;
}

/** Keeps an answer far below the gateway's limit for a message, which would end the connection. */
const REASON_BYTES_MAX = 1_000;
/** The wait before an answer is repeated that the gateway's limit of requests has refused. */
const THROTTLED_PAUSE_MS = 200;
/** How often a member looks for a new token. */
const TOKEN_CHECK_MS = 500;
/** How long the records of a gateway that has died wait in partition order, without leases. */
const SESSION_MS = 10_000;
/** How often a member checks that its gateway answers. */
const SILENCE_CHECK_MS = 1_000;
/** The gateway ends a connection whose pong takes longer. */
const BLOCKED_MAX_MS = 30_000;
/** The jobs that wait for their handlers are extended so often within their time limit. */
const EXTENSIONS_PER_LIMIT = 20;
/** Jobs that are still arriving are extended so often within their time limit. */
const ARRIVAL_CHECKS_PER_LIMIT = 4;

/** The handlers and answers of one `run`. Those of jobs with leases outlive a connection. */
export class Member {
  /** Set if the handler cannot work. The member stops as after an abort. */
  mistake: Error | undefined;
  /** The answers for which the stopping member has got a refusal, or no reply. */
  lostAtStop = 0;
  /** A gateway before version 0.7 sends more than `parallel` jobs if it has withdrawn some. */
  readonly #waiting: Delivery[] = [];
  /** By their receipts. */
  readonly #running = new Map<string, { handled: Promise<void>; lost: AbortController; place: string }>();
  /** Those of them whose handlers have not started. */
  readonly #unstarted = new Set<string>();
  #unstartedExtendedAt = -Infinity;
  /** The callers of `extend`, by the ids of their requests. */
  readonly #extensions = new Map<string, (isHeld: boolean) => void>();
  #lastExtension = 0;
  /** Requests without a reply, by their ids. */
  readonly #requests = new Map<string, { type: string }>();
  /** Those that answer a job. Their id is its receipt. */
  readonly #unconfirmed = new Set<string>();
  #stopTimer: NodeJS.Timeout | undefined;
  #hasSentStop = false;
  #connection: Connection | undefined;
  /** Runs while the member has no connection. */
  #leaseTimer: NodeJS.Timeout | undefined;
  #silentMs = 0;
  /** The bytes that had been read at the last message that was no job. */
  #readAtReply = 0;
  readonly #finished = new AbortController();
  readonly #unwatch: (() => void) | undefined;
  readonly #unwatchExit = onExit(() => {
    const { size } = this.#unconfirmed;
    if (size > 0) this.gateways.warnAtExit(`group ${this.work.group}: the process exits, and ${unconfirmed(size)}`);
  });
  #loopRanAt = performance.now();
  readonly #loopCheck = setInterval(() => this.#checkLoop(), SILENCE_CHECK_MS).unref();

  constructor(
    private readonly gateways: Gateways,
    private readonly work: Work,
    private readonly limits: { parallel: number; limitMs: number },
    private readonly stop: AbortSignal | undefined,
  ) {
    this.#unwatch = stop && onAbort(stop, this.#advance);
    this.#advance();
  }

  /** Aborted when the member has stopped, and needs no further connection for its answers. */
  get finished(): AbortSignal {
    return this.#finished.signal;
  }

  /** The jobs to continue on the next connection. */
  get receipts(): string[] {
    return [...new Set([...this.#running.keys(), ...this.#requests.keys()])];
  }

  /** Throws why the connection has ended. */
  async serve(connection: Connection): Promise<void> {
    clearTimeout(this.#leaseTimer);
    this.#connection = connection;
    const renewing = this.gateways.credentials.isRenewable ? this.#keepRenewing(connection.token) : undefined;
    const leaseMs = connection.reply.lease_ms;
    const watching = this.#watch(connection.socket, silenceMaxMs(leaseMs));
    const extending = this.limits.limitMs > 0 ? this.#extendArriving(connection.socket) : undefined;

    try {
      for (const id of this.#requests.keys()) this.#send(id);
      this.#advance();
      for await (const message of connection.messages) {
        if (message.type !== 'event') this.#readAtReply = connection.socket.bytesRead;
        this.#receive(message);
        this.#advance();
      }
    } finally {
      clearInterval(renewing);
      clearInterval(watching);
      clearInterval(extending);
      await this.#disconnect(leaseMs);
    }
  }

  /**
   * Leaves a silent gateway. It counts its checks, so that a handler that blocks the event loop is
   * not taken for silence.
   */
  #watch(socket: WebSocket, limitMs: number): NodeJS.Timeout {
    let { bytesArrived } = socket;
    this.#silentMs = 0;

    const look = (): void => {
      const isSilent = socket.bytesArrived === bytesArrived;
      this.#silentMs = isSilent ? this.#silentMs + SILENCE_CHECK_MS : 0;
      ({ bytesArrived } = socket);

      if (this.#silentMs >= limitMs) socket.abort();
      else if (isSilent) socket.ping();
    };
    return setInterval(look, SILENCE_CHECK_MS).unref();
  }

  /** The time that jobs spend on a narrow link must not count against their limit. */
  #extendArriving(socket: WebSocket): NodeJS.Timeout {
    let { bytesRead } = socket;

    const look = (): void => {
      const isReceiving = socket.bytesRead !== bytesRead && socket.bytesRead !== this.#readAtReply;
      ({ bytesRead } = socket);
      if (isReceiving) void this.#extend({ extend_except: [...this.#running.keys()] });
    };
    return setInterval(look, this.limits.limitMs / ARRIVAL_CHECKS_PER_LIMIT).unref();
  }

  #checkLoop(): void {
    const blockedMs = performance.now() - this.#loopRanAt;
    this.#loopRanAt += blockedMs;
    if (blockedMs <= BLOCKED_MAX_MS + SILENCE_CHECK_MS) return;

    const risk = `after ${BLOCKED_MAX_MS / 1000} s the gateway may end the connection, and jobs run again`;
    this.#warn(`the event loop was blocked for ${Math.floor(blockedMs / 1000)} s; ${risk}; move such work to a worker thread`);
  }

  async #disconnect(leaseMs: number | undefined): Promise<void> {
    this.#connection = undefined;
    this.#hasSentStop = false;
    this.#waiting.length = 0;
    for (const id of ['stop', 'renew', ...this.#extensions.keys()]) this.#requests.delete(id);
    // The time of a resumed job starts again.
    for (const resolve of this.#extensions.values()) resolve(leaseMs !== undefined);
    this.#extensions.clear();

    if (leaseMs === undefined) await this.abandonJobs();
    else this.#leaseTimer = setTimeout(() => this.#abortJobs(), leaseMs - this.#silentMs);
    this.#advance();
  }

  #abortJobs(): void {
    for (const { lost } of this.#running.values()) lost.abort();
  }

  /** Waits for the handlers, so that no job runs beside its own repetition. */
  async abandonJobs(): Promise<void> {
    clearTimeout(this.#leaseTimer);
    this.#abortJobs();
    await Promise.all([...this.#running.values()].map(({ handled }) => handled));

    const { size } = this.#unconfirmed;
    if (size > 0) this.#warn(unconfirmed(size));
    if (this.#isStopping) this.lostAtStop += size;
    this.#unconfirmed.clear();
    this.#requests.clear();
  }

  async close(): Promise<void> {
    await this.abandonJobs();
    this.#unwatch?.();
    this.#unwatchExit();
    clearInterval(this.#loopCheck);
    clearTimeout(this.#stopTimer);
  }

  /** A connection ends with its token, which would interrupt the running jobs. */
  #keepRenewing(sent: string | undefined): NodeJS.Timeout {
    const renew = (token: string | undefined): void => {
      if (token !== sent && this.#connection) this.#request('renew', { type: 'renew', token: (sent = token) });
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
    } else if (message.type === 'info' && message.msg === 'lost') {
      this.#lose(message.receipt);
    } else if (message.type === 'info') {
      const { msg, topic, partition, from, to, reason } = message;
      if (msg === 'gap') this.#warn(`${topic}/${partition} lacks the offsets ${from} to ${to - 1}: ${reason}`);
    } else if (id === undefined) {
      if (message.type === 'error') throw fromRefusal(message);
    } else if (message.type === 'error' && message.error.code === 'THROTTLED') {
      setTimeout(() => this.#send(id), THROTTLED_PAUSE_MS).unref();
    } else if (this.#extensions.has(id)) {
      this.#extensions.get(id)?.(message.type === 'ack');
      this.#extensions.delete(id);
      this.#requests.delete(id);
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

  #lose(receipt: string): void {
    const job = this.#running.get(receipt);
    if (!job) return;

    const limit = this.limits.limitMs > 0 ? 'it had no answer within handle_timeout_ms, ' : '';
    this.#warn(`${job.place} was taken from this worker: ${limit}an operator has acted on it, or its lease or session has ended`);
    job.lost.abort();
  }

  get #isStopping(): boolean {
    return Boolean(this.mistake ?? this.stop?.aborted);
  }

  /** Starts the jobs that may run, or leaves the group once nothing is left to wait for. */
  readonly #advance = (): void => {
    while (!this.#isStopping && this.#running.size < this.limits.parallel) {
      const delivery = this.#waiting.shift();
      if (!delivery) return;
      const lost = new AbortController();
      this.#unstarted.add(delivery.receipt);
      const handled = this.work.starts.next().then(async () => {
        this.#extendUnstarted();
        this.#unstarted.delete(delivery.receipt);
        if (lost.signal.aborted || this.#isStopping) this.#requeue(delivery.receipt);
        else await this.#handle(delivery, lost.signal);

        this.#running.delete(delivery.receipt);
        this.#advance();
      });
      this.#running.set(delivery.receipt, { handled, lost, place: placeOf(delivery) });
    }
    if (!this.#isStopping) return;

    if (this.#running.size > 0) {
      if (!this.#connection) return;
      // Otherwise each answer would bring another job.
      if (!this.#hasSentStop) this.#request('stop', { type: 'stop', group: this.work.group });
      this.#hasSentStop = true;
      for (const { receipt } of this.#waiting.splice(0)) this.#requeue(receipt);
      return;
    }

    this.#stopTimer ??= setTimeout(() => {
      this.#finished.abort();
      this.#connection?.socket.abort();
    }, this.gateways.timeoutMs);
    if (this.#unconfirmed.size === 0) {
      this.#finished.abort();
      this.#connection?.socket.close();
    }
  };

  /** The time that a job waits for other handlers must not add up to its own limit. */
  #extendUnstarted(): void {
    const { limitMs } = this.limits;
    if (limitMs === 0 || performance.now() - this.#unstartedExtendedAt < limitMs / EXTENSIONS_PER_LIMIT) return;

    this.#unstartedExtendedAt = performance.now();
    // The gateway reports each job that is lost by itself.
    void this.#extend({ extend: [...this.#unstarted] });
  }

  async #extend(jobs: { extend: string[] } | { extend_except: string[] }): Promise<boolean> {
    if (!this.#connection) return true;

    const id = `extend-${++this.#lastExtension}`;
    this.#request(id, { type: 'settle', ...jobs });
    return new Promise((resolve) => this.#extensions.set(id, resolve));
  }

  #jobOf(delivery: Delivery, signal: AbortSignal): RunningJob {
    const { message, ts, receipt, attempt, derived_id: derivedId, result_id: resultId = '', id_seed: seed } = delivery;
    const wire = { ...delivery, id: message.id, timestamp: ts, value: message.payload, value_base64: message.payload_base64 };
    const job = Object.assign(new StoredRecord(wire), { attempt, derivedId, resultId, signal });
    if (!resultId) Object.defineProperty(job, 'resultId', { enumerable: false, get: () => this.#refuseId('resultId', '0.6') });

    const resultIdOf = (number: number): string => {
      check('the number of a result', number, UINT32);
      return messageId(`${seed ?? this.#refuseId('resultIdOf', '0.7')}\n${number}\n${this.work.group}`);
    };
    const extend = async (): Promise<boolean> => !signal.aborted && this.#running.has(receipt) && this.#extend({ extend: [receipt] });
    // Not enumerable, so that a copy of the job can go to a worker thread.
    return Object.defineProperties(job, { resultIdOf: { value: resultIdOf }, extend: { value: extend } }) as RunningJob;
  }

  async #handle(delivery: Delivery, signal: AbortSignal): Promise<void> {
    const { receipt, attempt } = delivery;
    let answer: object = { ack: [receipt] };
    let span: AttemptSpan | undefined;
    try {
      const { group, handler } = this.work;
      const job = this.#jobOf(delivery, signal);
      span = telemetry.recorder?.attempt(this.gateways.host, group, job);

      const mistake = await (span ? span.run(() => callHandler(handler, job)) : callHandler(handler, job));
      if (mistake) {
        span?.fail('cancelled', mistake.message);
        this.mistake = mistake;
        this.#requeue(receipt);
        return;
      }
    } catch (error) {
      const place = placeOf(delivery);
      // Each library has its own error for a cancellation, and programs wrap them in others.
      if (signal.aborted || (this.#isStopping && !(error instanceof Reject))) {
        span?.fail('cancelled');
        if (!isCancellation(error, [signal, this.stop])) this.#warn(`${place} has failed after an abort: ${withCauses(textOf(error), error)}`, error);
        this.#requeue(receipt);
        return;
      }
      const isAnswer = error instanceof Reject || error instanceof Retry;
      const why = shortened(withCauses(isAnswer ? error.message : textOf(error), error)) || undefined;
      const delay_ms = error instanceof Retry ? error.delayMs : undefined;
      if (delay_ms && delay_ms > LIKELY_DELAY_MAX_MS) this.gateways.warnOnce(UNLIKELY_DELAY);
      const kind = error instanceof Reject ? 'reject' : 'nack';
      span?.fail(kind, why, error);
      answer = { [kind]: [{ receipt, why, delay_ms }] };
      if (!isAnswer) this.#warn(`attempt ${attempt} of ${place} has failed: ${why ?? ''}`, error);
    } finally {
      span?.end();
    }
    this.#unconfirmed.add(receipt);
    this.#request(receipt, { type: 'settle', ...answer });
  }

  /** With `undefined` as its id, a result would get a random one, and could be stored twice. */
  #refuseId(name: string, version: string): never {
    this.mistake = new QuorateError(`\`job.${name}\` needs a gateway of version ${version} or newer; upgrade the brokers`, { code: 'EPROTO' });
    throw this.mistake;
  }

  /** Gives a job back without an attempt. */
  #requeue(receipt: string): void {
    // An older gateway takes jobs back only from a member that stops.
    const request = this.#connection?.resumes === false ? { type: 'stop', group: this.work.group } : { type: 'settle' };
    this.#request(receipt, { ...request, requeue: [receipt] });
  }

  #request(id: string, request: { type: string } & Record<string, unknown>): void {
    this.#requests.set(id, request);
    this.#send(id);
  }

  #send(id: string): void {
    const request = this.#requests.get(id);
    if (request) this.#connection?.socket.send({ ...request, request_id: id });
  }

  #warn(message: string, cause?: unknown): void {
    this.gateways.warn(`group ${this.work.group}: ${message}`, cause);
  }
}

/**
 * Half of a lease is left for resuming its job elsewhere. A record without a lease cannot be
 * resumed, so leaving before the end of the session would only make it run twice.
 */
function silenceMaxMs(leaseMs: number | undefined): number {
  return leaseMs === undefined ? SESSION_MS : leaseMs / 2;
}

/** Cuts a reason in the middle, because its causes are at its end. */
function shortened(reason: string): string {
  // Buffer also replaces unpaired surrogates, which the gateway would refuse.
  const bytes = Buffer.from(reason);
  if (bytes.length <= REASON_BYTES_MAX) return bytes.toString();

  const half = REASON_BYTES_MAX / 2;
  return `${bytes.subarray(0, half).toString()}...${bytes.subarray(-half).toString()}`;
}

function placeOf({ topic, partition, offset }: Delivery): string {
  return `${topic}/${partition}@${offset}`;
}

export function unconfirmed(answers: number): string {
  return `${answers} answers were not confirmed; their jobs may be delivered again`;
}

/** Whether an error after an abort says nothing new, so that it needs no warning. */
function isCancellation(error: unknown, signals: (AbortSignal | undefined)[]): boolean {
  if (error instanceof Retry || (isError(error) && /Abort|Cancel/.test(error.name))) return true;
  return signals.some((signal) => signal?.aborted && [error, isError(error) && error.cause].includes(signal.reason));
}

export function fromRefusal({ error, qrt: code, retryable, outcome }: Refusal): QuorateError {
  if (/^unknown field `(one_per_partition|raw)`/.test(error.message)) {
    return new UnusableGateway('`run` needs a gateway of version 0.4 or newer; upgrade this broker', { code });
  }
  const status = ['UNAVAILABLE', 'TIMEOUT'].includes(error.code) ? 503 : 400;
  return fromProblem({ status, code, detail: error.message, retryable, outcome });
}
