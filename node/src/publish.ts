import { onAbort } from './aborts.js';
import { QuorateError } from './errors.js';
import type { Gateways } from './gateways.js';
import { encode, type Message } from './message.js';
import { type OrNull, pathOf } from './options.js';
import { type Entry, type Receipt, type Sender, TopicQueue } from './topic-queue.js';
import { Turns } from './turns.js';

export interface PublishOptions {
  /** Default: the level of the topic. */
  ack?: 'quorum' | 'leader' | 'none';
  signal?: AbortSignal;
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

  constructor(private readonly gateways: Gateways) {}

  publish(topic: string, given: Message | Message[], options: OrNull<PublishOptions> | undefined): Promise<unknown> {
    return new Promise((resolve, reject) => {
      const { ack, signal }: PublishOptions = options === undefined ? {} : this.gateways.options<PublishOptions>('publish', options);
      const path = `${pathOf('topic', topic)}/records${ack ? `?ack=${ack}` : ''}`;
      const call = new PublishCall(given, resolve, reject);
      if (call.entries.length === 0) {
        resolve([]);
        return;
      }
      signal?.throwIfAborted();
      let queue = this.#queues.get(path);
      if (!queue) {
        queue = new TopicQueue({ gateways: this.gateways, turns: this.#turns, topic, path }, () => this.#queues.delete(path));
        this.#queues.set(path, queue);
      }
      call.start(queue, this.gateways.timeoutMs, signal);
    });
  }
}

/** One call of `publish`, until it has all receipts or has failed. */
class PublishCall implements Sender {
  readonly entries: Entry[];
  hasEnded = false;
  readonly #isArray: boolean;
  #missing: number;
  #timer: NodeJS.Timeout | undefined;
  #unwatch: (() => void) | undefined;

  constructor(
    given: Message | Message[],
    private readonly resolve: (receipts: unknown) => void,
    private readonly reject: (error: unknown) => void,
  ) {
    const entryOf = (message: Message): Entry => {
      const { id, json } = encode(message);
      return { id, json, sender: this, receipt: undefined, undecided: 0 };
    };
    this.#isArray = Array.isArray(given);
    this.entries = Array.isArray(given) ? Array.from(given, entryOf) : [entryOf(given)];
    this.#missing = this.entries.length;
  }

  start(queue: TopicQueue, timeoutMs: number, signal: AbortSignal | undefined): void {
    this.#timer = setTimeout(() => {
      this.fail(queue.timeoutOf(this.entries));
      queue.dropEnded();
    }, timeoutMs);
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
    clearTimeout(this.#timer);
    this.#unwatch?.();
  }
}
