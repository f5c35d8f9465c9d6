import { onAbort } from './aborts.js';
import { QuorateError } from './errors.js';
import type { Gateways } from './gateways.js';
import { LoopTimer } from './loop-timer.js';
import { encode, type Message, type Trace } from './message.js';
import type { OpenCalls } from './open-calls.js';
import { type OrNull, pathOf } from './options.js';
import { captureCaller } from './platform.js';
import { telemetry } from './telemetry.js';
import { type Entry, type Receipt, type Sender, TopicQueue } from './topic-queue.js';
import { Turns } from './turns.js';

export interface PublishOptions {
  /** Default: the level of the topic. */
  ack?: 'quorum' | 'leader' | 'none';
  signal?: AbortSignal;
}

export interface AtomicOptions extends PublishOptions {
  /** The batch is stored only if its first message gets this offset; otherwise QRT-040E. */
  expectEnd?: number;
}

/**
 * Messages have no receipt. `outcome` is about those, and after `unknown` they can be published
 * again with `ids`.
 */
export class PublishError extends QuorateError {
  override name = 'PublishError';

  constructor(
    error: QuorateError,
    readonly ids: string[],
    readonly receipts: (Receipt | undefined)[],
  ) {
    const stored = receipts.filter(Boolean).length;
    super(stored ? `${error.message}; ${stored} of ${ids.length} messages are stored` : error.message, error);
  }
}

/** Gives the messages of all calls to the queues of their topics. */
export class Publisher {
  /** By the paths of their requests. A queue exists while it has messages. */
  readonly #queues = new Map<string, TopicQueue>();
  readonly #turns = new Turns();

  constructor(
    private readonly gateways: Gateways,
    private readonly calls: OpenCalls,
  ) {}

  publish(topic: string, given: Message | Message[], options: OrNull<PublishOptions> | undefined): Promise<unknown> {
    return this.#track(topic, (resolve, reject, trace) => {
      const { ack, signal }: PublishOptions = options === undefined ? {} : this.gateways.options<PublishOptions>('publish', options);
      const call = new PublishCall(given, resolve, reject, trace);
      if (Array.isArray(given) && given.some(({ id }) => id)) this.#checkDistinct(topic, call.entries);
      this.#start(call, topic, ack, signal);
    });
  }

  async publishAtomic(topic: string, messages: Message[], options: OrNull<AtomicOptions> | undefined): Promise<Receipt[]> {
    return (await this.#track(topic, (resolve, reject, trace) => {
      const { ack, signal, expectEnd } = this.gateways.options<AtomicOptions>('publishAtomic', options);
      if (!Array.isArray(messages) || messages.length === 0) throw new TypeError('an atomic batch must be an array of at least one message');
      const call = new PublishCall(messages, resolve, reject, trace, expectEnd);
      // With random ids for the others, a repetition would not be a duplicate.
      if (new Set(messages.map(({ id }) => typeof id === 'string')).size > 1) {
        throw new TypeError('either all messages of an atomic batch have an `id`, or none');
      }
      const placed = messages.findIndex(({ key, partition }) => (key ?? partition ?? null) !== null);
      call.atomicWith = call.entries[Math.max(placed, 0)];
      this.#start(call, topic, ack, signal);
    })) as Receipt[];
  }

  /** Only a warning, because a source that repeats an event may give it another time or trace. */
  #checkDistinct(topic: string, messages: Entry[]): void {
    const byId = new Map(messages.map(({ id, json }) => [id, json]));
    if (messages.every(({ id, json }) => byId.get(id) === json)) return;

    const loss = 'different messages of one call have the same id, and a partition stores only the first';
    this.gateways.warnOnce(`publishing to ${topic}: ${loss}; give each its own, as with job.resultIdOf(number)`);
  }

  #track(topic: string, start: (resolve: (result: unknown) => void, reject: (error: unknown) => void, trace?: Trace) => void): Promise<unknown> {
    const spans = telemetry.recorder?.sends(this.gateways.host, topic);
    if (!spans) return this.calls.track(start);

    return spans.endWith(this.calls.track((resolve, reject) => start(resolve, reject, spans.start)));
  }

  #start(call: PublishCall, topic: string, ack: string | undefined, signal: AbortSignal | undefined): void {
    const path = `${pathOf('topic', topic)}/records${ack ? `?ack=${ack}` : ''}`;
    if (call.entries.length === 0) {
      call.resolve([]);
      return;
    }
    signal?.throwIfAborted();
    let queue = this.#queues.get(path);
    if (!queue) {
      queue = new TopicQueue({ gateways: this.gateways, turns: this.#turns, topic, path }, () => this.#queues.delete(path));
      this.#queues.set(path, queue);
    }
    call.start(queue, this.gateways, signal);
  }
}

/** One call of `publish` or `publishAtomic`, until it has all receipts or has failed. */
class PublishCall implements Sender {
  readonly entries: Entry[];
  readonly inCaller = captureCaller();
  hasEnded = false;
  atomicWith: Entry | undefined;
  readonly #isArray: boolean;
  #missing: number;
  #timer: LoopTimer | undefined;
  #unwatch: (() => void) | undefined;

  constructor(
    given: Message | Message[],
    readonly resolve: (receipts: unknown) => void,
    private readonly reject: (error: unknown) => void,
    trace: Trace | undefined,
    expectEnd?: number,
  ) {
    const entryOf = (message: Message, at: number): Entry => {
      const { id, json } = encode(message, at === 0 ? expectEnd : undefined, trace);
      return { id, json, sender: this, receipt: undefined, undecided: 0 };
    };
    this.#isArray = Array.isArray(given);
    this.entries = Array.isArray(given) ? Array.from(given, entryOf) : [entryOf(given, 0)];
    this.#missing = this.entries.length;
  }

  start(queue: TopicQueue, { timeoutMs, hasDeadline }: Gateways, signal: AbortSignal | undefined): void {
    // Not the time at which the timer fires, which is later if the event loop was blocked.
    let dueAt = performance.now() + timeoutMs;
    const expire = (): void => {
      const extensionMs = hasDeadline ? 0 : Math.min(queue.progressAt(this.entries) + timeoutMs - dueAt, timeoutMs);
      if (extensionMs > 0) {
        dueAt = performance.now() + extensionMs;
        this.#timer = new LoopTimer(expire, extensionMs);
        return;
      }
      this.fail(queue.timeoutOf(this.entries));
      queue.dropEnded();
    };
    this.#timer = new LoopTimer(expire, timeoutMs, hasDeadline ? 1 : undefined);

    this.#unwatch =
      signal &&
      onAbort(signal, () => {
        this.#end();
        this.reject(signal.reason);
        queue.dropEnded();
      });
    for (const entry of this.entries) queue.add(entry);
  }

  stored(): void {
    if (--this.#missing > 0) return;
    this.#end();
    this.resolve(this.#isArray ? this.entries.map(({ receipt }) => receipt) : this.entries[0]?.receipt);
  }

  fail(error: unknown): void {
    if (this.hasEnded) return;
    this.#end();
    if (!(error instanceof QuorateError)) {
      this.reject(error);
      return;
    }
    const { entries } = this;
    const isUnknown = entries.some(({ undecided }) => undecided > 0);
    const { message, code, retryable, retryAfterMs, cause } = error;
    const own = new QuorateError(message, { code, retryable, retryAfterMs, cause, outcome: isUnknown ? 'unknown' : 'not_applied' });
    this.reject(new PublishError(own, entries.map(({ id }) => id), entries.map(({ receipt }) => receipt)));
  }

  #end(): void {
    this.hasEnded = true;
    this.#timer?.clear();
    this.#unwatch?.();
  }
}
