import { onAbort } from './aborts.js';
import { type Answer, Attempts, type Delivery, placeOf } from './attempts.js';
import { ClusterClock } from './cluster-clock.js';
import { QuorateError, textOf } from './errors.js';
import { onExit } from './exits.js';
import type { Gateways } from './gateways.js';
import type { HandlerStarts } from './handler-starts.js';
import { Pauses } from './pauses.js';
import { type ErrorMessage, errorOfMessage } from './socket-messages.js';
import { TakenJob } from './taken-job.js';
import { goesBack, inPartitionOrder, partitionOf, WaitingJobs } from './waiting-jobs.js';
import type { WebSocket } from './websocket.js';

export interface Work {
  group: string;
  starts: HandlerStarts;
  /** Calls the handler for one job, or for a batch. */
  attempt(attempts: Attempts, jobs: [TakenJob, ...TakenJob[]]): Promise<Answer[]>;
  /** The jobs that may run at a time. */
  slots: number;
  /** Set if the jobs run in batches: how long one may wait for further jobs. */
  batchWaitMs?: number;
}

type Inherited = { name: string; value: string; ignored_because?: string };
export type Confirmation = { type: 'ack'; warnings?: string[]; inherited?: Inherited[]; lease_ms?: number; member?: string; ts: string };
type Notice = { type: 'info'; msg: 'gap' | 'draining'; topic: string; partition: number; from: number; to: number; reason: string };
type Pong = { type: 'pong'; ts: string };
type Loss = { type: 'info'; msg: 'lost'; receipt: string };
type Recall = { type: 'info'; msg: 'recalled'; topic: string; partition: number };
export type SocketMessage = (Delivery | ErrorMessage | Confirmation | Pong | Notice | Loss | Recall) & { request_id?: string };

/** A WebSocket on which the gateway has confirmed the join. */
export interface Connection {
  socket: WebSocket;
  messages: AsyncGenerator<SocketMessage, void>;
  reply: Confirmation;
  gateway: string;
  /** The token that has opened it. */
  token: string | undefined;
}

/** With more, a member could have more jobs than a gateway resumes. */
const UNCONFIRMED_MAX = 2_000;
/** The wait before an answer is repeated that the gateway's limit of requests has refused. */
const THROTTLED_PAUSE_MS = 200;
/** How long after the reply to a batch's answers the jobs that replace it may take to arrive. */
const REFILL_MS = 100;
/** A job that was sent ahead goes back if it has not started after this time. */
const AHEAD_MS = 250;
/** After so many failures in a row, the jobs that were sent ahead would probably fail too. */
const FAILURES_AHEAD_MAX = 2;
/** How long an ack waits for others, while further jobs are ready to start. */
const ACK_WAIT_MS = 5;
/** How often a member looks for a new token. */
const TOKEN_CHECK_MS = 500;
/** How long the records of a gateway that has died wait in partition order, without leases. */
const SESSION_MS = 10_000;
/** How often a member checks that its gateway answers. */
const SILENCE_CHECK_MS = 1_000;
/** The jobs that wait for their handlers are extended so often within their time limit. */
const EXTENSIONS_PER_LIMIT = 20;
/** Jobs that are still arriving are extended so often within their time limit. */
const ARRIVAL_CHECKS_PER_LIMIT = 4;

/** The handlers and answers of one `run`. Those of jobs with leases outlive a connection. */
export class Member {
  /** The answers for which the stopping member has got a refusal, or no reply. */
  lostAtStop = 0;
  /** The jobs that no handler has yet, such as those of the next batch. */
  readonly #waiting = new WaitingJobs();
  /** Ends the wait of the oldest one. */
  #waitTimer: NodeJS.Timeout | undefined;
  /** In partition order, the partitions of the running jobs. */
  readonly #busyPartitions = new Set<string>();
  #failuresInRow = 0;
  readonly #unsentAcks: Answer[] = [];
  #ackTimer: NodeJS.Timeout | undefined;
  #isBatchStarting = false;
  /** Whether all slots were taken when the last handler ended, so that more jobs probably wait. */
  #hasBacklog = false;
  #confirmedAt = -Infinity;
  readonly #attempts: Attempts;
  /** By their receipts. */
  readonly #running = new Map<string, { job: TakenJob; handled: Promise<void> }>();
  /** Those of them whose handlers have not started. */
  readonly #unstarted = new Set<string>();
  #unstartedExtendedAt = -Infinity;
  /** The callers of `extend`, by the ids of their requests. */
  readonly #extensions = new Map<string, (isHeld: boolean) => void>();
  #lastRequest = 0;
  /** Requests without a reply, by their ids, with the jobs that they answer or give back. */
  readonly #requests = new Map<string, { request: { type: string }; receipts: string[] }>();
  /** Those that have answers, with their number. */
  readonly #unconfirmed = new Map<string, number>();
  #unconfirmedAnswers = 0;
  #stopTimer: NodeJS.Timeout | undefined;
  #hasSentStop = false;
  #connection: Connection | undefined;
  /** The token that the gateway has, or has refused for good. */
  #sentToken: string | undefined;
  /** Runs while the member has no connection. */
  #leaseTimer: NodeJS.Timeout | undefined;
  #silentMs = 0;
  /** The bytes that had been read at the last message that was no job. */
  #readAtReply = 0;
  readonly #finished = new AbortController();
  readonly #unwatch: (() => void) | undefined;
  readonly #unwatchExit = onExit(() => {
    const size = this.#unconfirmedAnswers + this.#unsentAcks.length;
    if (size > 0) this.gateways.warnAtExit(`group ${this.work.group}: the process exits, and ${unconfirmed(size)}`);
  });
  readonly #pauses = new Pauses((message) => this.#warn(message));
  /** After a pause, no job starts until the gateway has replied to this request. */
  #waking: (PromiseWithResolvers<void> & { id: string }) | undefined;
  #clock = new ClusterClock();

  constructor(
    private readonly gateways: Gateways,
    private readonly work: Work,
    private readonly limitMs: number,
    stop: AbortSignal | undefined,
  ) {
    const extend = async (receipt: string): Promise<boolean> => this.#running.has(receipt) && this.#extend({ extend: [receipt] });
    this.#attempts = new Attempts({ gateways, group: work.group, stop, extend, warn: (message, cause) => this.#warn(message, cause) });
    this.#unwatch = stop && onAbort(stop, this.#advance);
    this.#advance();
  }

  /** Aborted when the member has stopped, and needs no further connection for its answers. */
  get finished(): AbortSignal {
    return this.#finished.signal;
  }

  /** The jobs to continue on the next connection. */
  get receipts(): string[] {
    const answered = [...this.#requests.values()].flatMap(({ receipts }) => receipts);
    return [...new Set([...this.#running.keys(), ...this.#waiting.receipts, ...answered])];
  }

  /** Set if the handler cannot work. The member stops as after an abort. */
  get mistake(): Error | undefined {
    return this.#attempts.mistake;
  }

  /** Throws why the connection has ended. */
  async serve(connection: Connection): Promise<void> {
    clearTimeout(this.#leaseTimer);
    this.#connection = connection;
    this.#sentToken = connection.token;
    this.#clock = new ClusterClock();
    this.#clock.observe(Date.parse(connection.reply.ts));
    const renewing = this.gateways.credentials.isRenewable ? this.#keepRenewing() : undefined;
    const leaseMs = connection.reply.lease_ms;
    this.#waiting.isPartitioned = leaseMs === undefined;
    const watching = this.#watch(connection.socket, silenceMaxMs(leaseMs));
    const extending = this.limitMs > 0 ? this.#extendArriving(connection.socket) : undefined;

    try {
      for (const id of this.#requests.keys()) this.#send(id);
      if (this.#pauses.take()) this.#giveUpUnstarted();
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

  /** The time that jobs spend on a narrow link, or waiting for their batch, must not count against their limit. */
  #extendArriving(socket: WebSocket): NodeJS.Timeout {
    let { bytesRead } = socket;

    const look = (): void => {
      const isReceiving = socket.bytesRead !== bytesRead && socket.bytesRead !== this.#readAtReply;
      ({ bytesRead } = socket);
      if (isReceiving || this.#waiting.length > 0) void this.#extend({ extend_except: [...this.#running.keys()] });
    };
    return setInterval(look, this.limitMs / ARRIVAL_CHECKS_PER_LIMIT).unref();
  }

  async #disconnect(leaseMs: number | undefined): Promise<void> {
    this.#connection = undefined;
    this.#hasSentStop = false;
    this.#sendAcks();
    // The next join frees the jobs that were sent ahead, because it does not list them.
    if (leaseMs === undefined || this.work.batchWaitMs === undefined) this.#waiting.clear();
    if (this.#pauses.take() || this.#waking) this.#giveUpUnstarted();
    for (const id of ['stop', 'renew', ...this.#extensions.keys()]) this.#requests.delete(id);
    // The time of a resumed job starts again.
    for (const resolve of this.#extensions.values()) resolve(leaseMs !== undefined);
    this.#extensions.clear();

    if (leaseMs === undefined) await this.abandonJobs();
    else this.#leaseTimer = setTimeout(() => this.#abortJobs(), leaseMs - this.#silentMs);
    this.#advance();
  }

  #abortJobs(): void {
    this.#waiting.clear();
    for (const { job } of this.#running.values()) job.lose();
    this.#endWaking();
  }

  /** Waits for the handlers, so that no job runs beside its own repetition. */
  async abandonJobs(): Promise<void> {
    clearTimeout(this.#leaseTimer);
    this.#abortJobs();
    await Promise.all([...this.#running.values()].map(({ handled }) => handled));

    this.#sendAcks();
    const size = this.#unconfirmedAnswers;
    if (size > 0) this.#warn(unconfirmed(size));
    if (this.#isStopping) this.lostAtStop += size;
    this.#unconfirmed.clear();
    this.#unconfirmedAnswers = 0;
    this.#requests.clear();
    this.#waiting.clear();
  }

  async close(): Promise<void> {
    await this.abandonJobs();
    this.#unwatch?.();
    this.#unwatchExit();
    this.#pauses.close();
    clearTimeout(this.#stopTimer);
    clearTimeout(this.#waitTimer);
  }

  /** A connection ends with its token, which would interrupt the running jobs. */
  #keepRenewing(): NodeJS.Timeout {
    const renew = (token: string | undefined): void => {
      if (token !== this.#sentToken && this.#connection) this.#request('renew', { type: 'renew', token: (this.#sentToken = token) });
    };
    const fail = (error: unknown): void => {
      // The next join throws it.
      if (error instanceof QuorateError && !error.retryable) this.#connection?.socket.abort();
      else this.#warn(textOf(error), error);
    };
    return setInterval(() => void this.gateways.credentials.token().then(renew, fail), TOKEN_CHECK_MS).unref();
  }

  #receive(message: SocketMessage): void {
    const { request_id: id } = message;
    if (message.type === 'ack' || message.type === 'pong') this.#clock.observe(Date.parse(message.ts));

    if (message.type === 'event') {
      this.#waiting.add(message);
    } else if (message.type === 'info' && message.msg === 'lost') {
      this.#lose(message.receipt);
    } else if (message.type === 'info' && message.msg === 'recalled') {
      // An operator may have cancelled one of these jobs.
      this.#requeue(this.#waiting.takePartition(message));
    } else if (message.type === 'info' && message.msg === 'draining') {
      // Without leases, the gateway waits a moment for the last answers.
      this.#sendAcks();
      if (this.#waiting.isPartitioned) this.#requeueWaiting();
    } else if (message.type === 'info') {
      const { msg, topic, partition, from, to, reason } = message;
      if (msg === 'gap') this.#warn(`${topic}/${partition} lacks the offsets ${from} to ${to - 1}: ${reason}`);
    } else if (id === undefined) {
      if (message.type === 'error') throw errorOfMessage(message);
    } else if (message.type === 'error' && id === 'renew' && errorOfMessage(message).retryable) {
      this.#sentToken = undefined;
    } else if (message.type === 'error' && message.error.code === 'THROTTLED') {
      setTimeout(() => this.#send(id), THROTTLED_PAUSE_MS).unref();
    } else if (this.#extensions.has(id)) {
      this.#extensions.get(id)?.(message.type === 'ack');
      this.#extensions.delete(id);
      this.#requests.delete(id);
    } else {
      const type = this.#requests.get(id)?.request.type ?? 'settle';
      const answers = this.#unconfirmed.get(id) ?? 0;
      if (message.type === 'error' && this.#isStopping) this.lostAtStop += answers;
      this.#requests.delete(id);
      if (id === this.#waking?.id) this.#endWaking();
      this.#unconfirmedAnswers -= answers;
      if (this.#unconfirmed.delete(id)) this.#confirmedAt = performance.now();

      // The gateway still counts on the jobs that were ignored, and a new connection gets them.
      if (this.#waiting.noteReply(id) && message.type === 'error') this.#connection?.socket.abort();
      if (message.type !== 'error') return;
      const what = type === 'settle' ? 'an answer was not stored' : `the gateway has refused \`${type}\``;
      this.#warn(`${what}: ${message.error.message}`, errorOfMessage(message));
    }
  }

  #lose(receipt: string): void {
    const job = this.#running.get(receipt)?.job;
    if (!job) {
      const delivery = this.#waiting.takeByReceipt(receipt);
      if (delivery) this.#requeue([delivery]);
      return;
    }

    const limit = this.limitMs > 0 ? 'it had no answer within handle_timeout_ms, ' : '';
    this.#warn(`${placeOf(job.delivery)} was taken from this worker: ${limit}an operator has acted on it, or its lease or session has ended`);
    job.lose();
  }

  get #isStopping(): boolean {
    return this.#attempts.isStopping;
  }

  /** Starts the jobs that may run, or leaves the group once nothing is left to wait for. */
  readonly #advance = (): void => {
    if (!this.#isStopping) {
      if (this.work.batchWaitMs === undefined) this.#startJobs();
      else this.#startBatch(this.work.batchWaitMs);
      return;
    }

    this.#sendAcks();
    this.#endWaking();
    if (this.#running.size > 0) {
      if (!this.#connection) return;
      // Otherwise each answer would bring another job.
      if (!this.#hasSentStop) this.#request('stop', { type: 'stop', group: this.work.group });
      this.#hasSentStop = true;
      this.#requeueWaiting();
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

  /** A fast worker gets jobs ahead of its slots. It keeps them only while it stays fast. */
  #startJobs(): void {
    if (this.#running.size < this.work.slots && this.#waiting.waitedMs >= AHEAD_MS) this.#requeueWaiting();

    while (this.#running.size < this.work.slots && this.#unconfirmedAnswers < UNCONFIRMED_MAX) {
      const delivery = this.#waiting.takeOutside(this.#busyPartitions);
      if (!delivery) break;
      this.#run([delivery], this.work.starts.next());
    }

    if (this.#failuresInRow >= FAILURES_AHEAD_MAX) this.#requeueWaiting();
    if (this.#waiting.length > 0) this.#waitTimer ??= setTimeout(this.#endLongWait, Math.max(0, AHEAD_MS - this.#waiting.waitedMs));
  }

  readonly #endLongWait = (): void => {
    this.#waitTimer = undefined;
    if (this.#waiting.waitedMs >= AHEAD_MS) this.#requeueWaiting();
    this.#advance();
  };

  /**
   * A batch that is not full waits for the jobs that replace the answered ones. In a work queue
   * they come after the reply to the answers, because their leases are stored first.
   */
  #isBatchDue(waitMs: number): boolean {
    if (this.#running.size > 0 || this.#waiting.length === 0 || this.#isStopping) return false;
    if (this.#waiting.hasFullBatch(this.work.slots)) return this.#unconfirmedAnswers < UNCONFIRMED_MAX;

    const refillMs = this.#hasBacklog ? this.#confirmedAt + REFILL_MS - performance.now() : 0;
    const leftMs = Math.max(waitMs - this.#waiting.waitedMs, refillMs);
    if (leftMs > 0) {
      this.#waitTimer ??= setTimeout(() => {
        this.#waitTimer = undefined;
        this.#advance();
      }, leftMs);
    }
    return leftMs <= 0 && this.#unconfirmed.size === 0;
  }

  /** The batch is taken in a later turn, so that it has all jobs that have arrived together. */
  #startBatch(waitMs: number): void {
    if (this.#isBatchStarting || !this.#isBatchDue(waitMs)) return;

    this.#isBatchStarting = true;
    void this.work.starts.next().then(() => {
      this.#isBatchStarting = false;
      if (this.#isBatchDue(waitMs)) this.#run(this.#waiting.takeBatch(this.work.slots), Promise.resolve());
    });
  }

  #run(deliveries: Delivery[], turn: Promise<void>): void {
    const jobs = deliveries.map((delivery) => new TakenJob(delivery));
    const [first] = jobs;
    if (!first) return;

    const partition = partitionOf(first.delivery);
    if (this.#waiting.isPartitioned) this.#busyPartitions.add(partition);

    const handled = turn.then(async () => {
      this.#wakeIfPaused();
      if (this.#waking) await this.#waking.promise;
      this.#extendUnstarted();
      for (const { receipt } of deliveries) this.#unstarted.delete(receipt);

      const isCancelled = this.#isStopping || jobs.some(({ isLost }) => isLost);
      const returned = (): Answer[] => deliveries.map((delivery) => ({ delivery, kind: 'requeue' }));
      this.#answer(isCancelled ? returned() : await this.#attempt(jobs));

      this.#hasBacklog = this.#running.size + this.#waiting.length >= this.work.slots;
      for (const { receipt } of deliveries) this.#running.delete(receipt);
      this.#busyPartitions.delete(partition);
      this.#advance();
    });
    for (const job of jobs) {
      this.#unstarted.add(job.delivery.receipt);
      this.#running.set(job.delivery.receipt, { job, handled });
    }
  }

  /** A job that has expired here is done, or is a tombstone, as it would be in the gateway. */
  async #attempt(jobs: TakenJob[]): Promise<Answer[]> {
    const live = jobs.filter(({ delivery }) => {
      if (!this.#clock.hasExpired(delivery)) return true;
      delivery.message = { id: delivery.message.id };
      return delivery.tombstone_at_expiry;
    });

    const [first, ...others] = live;
    const answers = first ? await this.work.attempt(this.#attempts, [first, ...others]) : [];
    if (live.length === jobs.length) return answers;

    const given = new Map(answers.map((answer) => [answer.delivery, answer]));
    return jobs.map(({ delivery }) => given.get(delivery) ?? { delivery, kind: 'ack' });
  }

  /**
   * Another member may have taken the jobs that were received before a pause, or during it. The
   * gateway reports that before it replies to a later request.
   */
  #wakeIfPaused(): void {
    if (!this.#pauses.take() || this.#isStopping) return;
    if (!this.#connection) {
      this.#giveUpUnstarted();
      return;
    }

    const id = `wake-${++this.#lastRequest}`;
    this.#waking = { ...(this.#waking ?? Promise.withResolvers()), id };
    this.#request(id, { type: 'ping' });
  }

  /** After a pause: a new connection reports the lost jobs only some time after its join. */
  #giveUpUnstarted(): void {
    this.#requeueWaiting();
    for (const receipt of this.#unstarted) this.#running.get(receipt)?.job.lose();
    this.#endWaking();
  }

  #endWaking(): void {
    this.#waking?.resolve();
    this.#waking = undefined;
  }

  /** The time that a job waits for other handlers must not add up to its own limit. */
  #extendUnstarted(): void {
    const { limitMs } = this;
    if (limitMs === 0 || performance.now() - this.#unstartedExtendedAt < limitMs / EXTENSIONS_PER_LIMIT) return;

    this.#unstartedExtendedAt = performance.now();
    // The gateway reports each job that is lost by itself.
    void this.#extend({ extend: [...this.#unstarted] });
  }

  async #extend(jobs: { extend: string[] } | { extend_except: string[] }): Promise<boolean> {
    if (!this.#connection) return true;

    const id = `extend-${++this.#lastRequest}`;
    this.#request(id, { type: 'settle', ...jobs });
    return new Promise((resolve) => this.#extensions.set(id, resolve));
  }

  #answer(given: Answer[]): void {
    const { isPartitioned } = this.#waiting;
    const answers = isPartitioned ? inPartitionOrder(given) : given;
    if (answers.every(({ kind }) => kind === 'ack')) {
      this.#failuresInRow = 0;
      this.#acknowledge(answers);
      return;
    }

    // As for the circuit breaker of the gateway, a delay that the handler has chosen is no failure.
    if (answers.some(({ kind, delayMs }) => kind === 'nack' && delayMs === undefined)) this.#failuresInRow++;
    const returned = answers.filter(goesBack);
    this.#sendAcks();

    // The gateway replies at once to a request that only gives records back.
    this.#settle(answers.filter((answer) => !goesBack(answer)));
    if (isPartitioned) this.#waiting.dropPartitionsOf(returned.map(({ delivery }) => delivery));
    this.#settle(returned);
  }

  /** The acks of single jobs share a request until half of the jobs are used up, so that new ones arrive in time. */
  #acknowledge(answers: Answer[]): void {
    this.#unsentAcks.push(...answers);

    if (this.work.batchWaitMs !== undefined || this.#unsentAcks.length >= this.#waiting.length) this.#sendAcks();
    else this.#ackTimer ??= setTimeout(this.#sendAcks, ACK_WAIT_MS);
  }

  readonly #sendAcks = (): void => {
    clearTimeout(this.#ackTimer);
    this.#ackTimer = undefined;
    this.#settle(this.#unsentAcks.splice(0));
  };

  #requeueWaiting(): void {
    this.#requeue(this.#waiting.takeAll());
  }

  #requeue(deliveries: Delivery[]): void {
    this.#settle(deliveries.map((delivery) => ({ delivery, kind: 'requeue' })));
  }

  #settle(answers: Answer[]): void {
    const receipts = answers.map(({ delivery }) => delivery.receipt);
    const [id] = receipts;
    if (id === undefined) return;

    const fields: Partial<Record<Answer['kind'], unknown[]>> = {};
    for (const { delivery: { receipt }, kind, why, delayMs } of answers) {
      (fields[kind] ??= []).push(kind === 'ack' || kind === 'requeue' ? receipt : { receipt, why, delay_ms: delayMs });
    }

    const counted = answers.length - (fields.requeue?.length ?? 0);
    if (counted > 0) this.#unconfirmed.set(id, counted);
    this.#unconfirmedAnswers += counted;
    if (this.#waiting.isPartitioned && answers.some(goesBack)) {
      this.#waiting.ignoreUntilReply(id, answers.map(({ delivery }) => delivery));
    }
    this.#request(id, { type: 'settle', ...fields }, receipts);
  }

  #request(id: string, request: { type: string } & Record<string, unknown>, receipts: string[] = []): void {
    this.#requests.set(id, { request, receipts });
    this.#send(id);
  }

  #send(id: string): void {
    const { request } = this.#requests.get(id) ?? {};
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

export function unconfirmed(answers: number): string {
  return `${answers} answers were not confirmed; their jobs may be delivered again`;
}
