// Sends the messages of one topic in order. Requests may overtake each other, so only one is in
// flight, and it has the messages of all calls that have arrived since the last one.
// An atomic batch has a request of its own.

import { Failures, fromProblem, type Problem, QuorateError, Refusal } from './errors.js';
import { type Gateways, pause, type Send } from './gateways.js';
import { CHARACTERS_MAX } from './http.js';
import { type Encoded, partitionOf } from './message.js';
import { nextTurn } from './platform.js';
import { toDate } from './records.js';
import { readJson } from './requests.js';
import { describeTopic } from './topics.js';
import type { Turns } from './turns.js';

/** Where a message is stored. What the broker does not know, as with the level `none`, is null. */
export interface Receipt {
  id: string;
  topic: string;
  partition: number;
  offset: number | null;
  term: number | null;
  timestamp: Date | null;
  level: 'quorum' | 'quorum-memory' | 'leader' | 'none';
  /** The partition had the id already, from an earlier call or an earlier attempt of this one. */
  duplicate: boolean;
}

/** The call that waits for a message. */
export interface Sender {
  readonly hasEnded: boolean;
  /** Only in an atomic batch: the message that chooses the partition of all. */
  readonly atomicWith: Encoded | undefined;
  /** Runs work in the asynchronous context in which the program has made the call. */
  readonly inCaller: <T>(work: () => T) => T;
  /** One more of its messages has a receipt. */
  stored(): void;
  fail(error: unknown): void;
}

export interface Entry extends Encoded {
  sender: Sender;
  receipt: Receipt | undefined;
  /** The requests that have carried it, and have brought neither its receipt nor a refusal. */
  undecided: number;
}

interface Destination {
  gateways: Gateways;
  turns: Turns;
  topic: string;
  path: string;
}

type Result = (Omit<Receipt, 'id' | 'timestamp'> & { timestamp: string | null }) | { error: Problem };

/** The gateway's limit for a request. */
const MESSAGES_MAX = 10_000;
/** After this time without an answer, the queue looks for a partition without a leader. */
const STALL_MS = 1_000;
/** The bytes of later attempts are no progress: a hung gateway takes the first ones of each. */
const TRANSFERS_MAX = 1;
const UNKNOWN_TOPIC = 'QRT-040A';

const isOpen = (entry: Entry): boolean => !entry.receipt && !entry.sender.hasEnded;
const isOneCall = (entries: Entry[]): boolean => entries.every(({ sender }) => sender === entries[0]?.sender);

/**
 * Has one lane. If a partition without a leader holds that up, each partition gets its own, until
 * all messages have ended.
 */
export class TopicQueue {
  readonly #lanes = new Map<number, Lane>();
  #partitions = 1;
  /** Spares an atomic batch from parsing the same message for each of its others. */
  readonly #atomicLanes = new WeakMap<Encoded, number>();

  constructor(
    private readonly to: Destination,
    private readonly onEmpty: () => void,
  ) {}

  add(entry: Entry): void {
    const number = this.#laneOf(entry);
    const known = this.#lanes.get(number);
    const lane = known ?? new Lane(this.to, this.#partitions === 1 ? (signal) => this.#watch(signal) : undefined);
    lane.add(entry);
    if (known) return;
    this.#lanes.set(number, lane);
    void lane.drain(() => {
      if (this.#lanes.get(number) === lane && this.#lanes.delete(number) && this.#lanes.size === 0) this.onEmpty();
    });
  }

  /** Why these messages of a call have not been stored in time. */
  timeoutOf(entries: Entry[]): QuorateError {
    return this.#laneOfCall(entries).failures.timeout(this.to.gateways.timeoutMs);
  }

  /** When the lane of these messages of a call has last made progress. */
  progressAt(entries: Entry[]): number {
    return this.#laneOfCall(entries).progressAt;
  }

  #laneOfCall(entries: Entry[]): Lane {
    const entry = entries.find(isOpen);
    const lane = entry && this.#lanes.get(this.#laneOf(entry));
    if (!lane) throw new Error('a call that has not ended has a message in a lane');
    return lane;
  }

  /** Ends the requests for which no call waits. */
  dropEnded(): void {
    for (const lane of this.#lanes.values()) lane.dropEnded();
  }

  #laneOf(entry: Entry): number {
    if (this.#partitions === 1) return 0;
    const { atomicWith } = entry.sender;
    if (!atomicWith) return partitionOf(entry, this.#partitions);
    const lane = this.#atomicLanes.get(atomicWith) ?? partitionOf(atomicWith, this.#partitions);
    this.#atomicLanes.set(atomicWith, lane);
    return lane;
  }

  /** `signal` is aborted when the request that is late has ended. */
  async #watch(signal: AbortSignal): Promise<void> {
    for (;;) {
      const { partitions, partition_list, dedup_window_ms } = await describeTopic(this.to.gateways, this.to.topic, signal);
      signal.throwIfAborted();
      // Without deduplication, the messages in flight would be stored twice.
      if (partitions === 1 || dedup_window_ms === 0) return;
      if (partition_list.some(({ leader }) => leader === null)) {
        this.#divide(partitions);
        return;
      }
      await pause(STALL_MS, signal);
    }
  }

  #divide(partitions: number): void {
    const entries = this.#lanes.get(0)?.takeAll() ?? [];
    if (entries.length === 0) return;
    this.#lanes.clear();
    this.#partitions = partitions;
    for (const entry of entries) this.add(entry);
  }
}

/** Messages that keep their order. */
class Lane {
  failures: Failures;
  progressAt = -Infinity;
  /** Since the last request that has succeeded. */
  #attempts = 0;
  #waiting: Entry[] = [];
  #batch: Entry[] = [];
  #request = new AbortController();
  /** Halved when the gateway refuses a whole request, until the message at fault is alone. */
  #messagesMax = MESSAGES_MAX;

  constructor(
    private readonly to: Destination,
    private readonly onStall: ((signal: AbortSignal) => Promise<void>) | undefined,
  ) {
    this.failures = new Failures(`publishing to ${to.topic}`);
  }

  add(entry: Entry): void {
    this.#waiting.push(entry);
  }

  async drain(onEmpty: () => void): Promise<void> {
    for (;;) {
      // Lets the program make its next calls, also those that follow from the last receipts.
      await nextTurn();
      this.#batch = this.#takeBatch();
      const [first] = this.#batch;
      if (!first) {
        onEmpty();
        return;
      }

      // The program's token function and its instrumentation for HTTP read this context.
      await first.sender.inCaller(() => this.#send());
    }
  }

  dropEnded(): void {
    // Calls time out in their order, so the search ends soonest from the back.
    if (!this.#batch.findLast(isOpen)) this.#request.abort();
  }

  /** Ends the request, and gives up all messages. */
  takeAll(): Entry[] {
    const entries = [...this.#batch, ...this.#waiting].filter(isOpen);
    [this.#batch, this.#waiting] = [[], []];
    this.#request.abort();
    return entries;
  }

  #takeBatch(): Entry[] {
    const batch: Entry[] = [];
    let [taken, characters] = [0, 0];
    for (const entry of this.#waiting) {
      if (isOpen(entry)) {
        characters += entry.json.length + 1;
        const { atomicWith } = entry.sender;
        const isFull = !atomicWith && (batch.length >= this.#messagesMax || characters > CHARACTERS_MAX);
        if (batch[0] && (isFull || batch[0].sender.atomicWith !== atomicWith)) break;
        batch.push(entry);
      }
      taken++;
    }
    this.#waiting.splice(0, taken);
    return batch;
  }

  async #send(): Promise<void> {
    const { gateways, turns, topic } = this.to;
    const { signal } = (this.#request = new AbortController());
    const { failures, onStall } = this;
    let look: AbortController | undefined;
    const watch = (): void => {
      const ended = (look = new AbortController()).signal;
      onStall?.(ended).catch((error: unknown) => {
        // If the whole cluster is away, the messages report that themselves.
        if (ended.aborted || (error instanceof QuorateError && error.retryable)) return;
        gateways.warn(`publishing to ${topic} is slow, and its partitions wait for each other: ${String(error)}`, error);
      });
    };
    const timer = onStall && setTimeout(watch, STALL_MS);
    try {
      await gateways.retry({ what: failures.what, signal, failures, turns }, (send) => this.#attempt(send));
      this.progressAt = performance.now();
      this.#attempts = 0;
      this.#messagesMax = Math.min(this.#messagesMax * 2, MESSAGES_MAX);
    } catch (error) {
      // The next messages have waited for the same failures.
      if (signal.aborted) return;
      this.#refuse(error);
    } finally {
      clearTimeout(timer);
      look?.abort();
    }
    this.failures = new Failures(failures.what);
  }

  #refuse(error: unknown): void {
    const open = this.#batch.filter(isOpen);
    const cause = error instanceof QuorateError ? error.cause : undefined;
    const isAboutAll = !(cause instanceof Refusal) || [401, 403].includes(cause.status) || cause.code === UNKNOWN_TOPIC;
    if (isAboutAll || open.length <= 1 || open[0]?.sender.atomicWith || (isOneCall(open) && cause.status !== 413)) {
      for (const { sender } of open) sender.fail(error);
      return;
    }
    this.#messagesMax = Math.ceil(open.length / 2);
    [this.#batch, this.#waiting] = [[], open.concat(this.#waiting)];
  }

  async #attempt(send: Send): Promise<void> {
    if (!this.#batch.some(isOpen)) return;
    const isShared = !isOneCall(this.#batch);
    let open: Entry[] = [];
    // Connecting may take long, and a call that ends meanwhile is reported as not applied.
    const body = (): string => {
      open = this.#batch.filter(isOpen);
      for (const entry of open) entry.undecided++;
      return `{${open[0]?.sender.atomicWith ? '"atomic":true,' : ''}"records":[${open.map(({ json }) => json).join()}]}`;
    };
    this.#attempts++;
    const onProgress = (): void => {
      if (this.#attempts <= TRANSFERS_MAX) this.progressAt = performance.now();
    };
    let results: Result[] | undefined;
    try {
      ({ results } = (await readJson(await send({ method: 'POST', path: this.to.path, body, isShared, onProgress }))) as { results?: Result[] });
      if (results?.length !== open.length) throw new Error('the response has no receipt; is this a Quorate gateway?');
    } catch (error) {
      if (error instanceof QuorateError && error.outcome === 'not_applied') for (const entry of open) entry.undecided--;
      throw error;
    }
    const failed: [Entry, QuorateError][] = [];
    results.forEach((result, at) => {
      const entry = open[at] as Entry;
      if (!('error' in result) || result.error.outcome === 'not_applied') entry.undecided--;
      // A request that was aborted for another lane may have been answered all the same.
      if (entry.receipt) return;
      if ('error' in result) {
        failed.push([entry, fromProblem(result.error)]);
        return;
      }
      const { topic, partition, offset, term, timestamp, level, duplicate } = result;
      entry.receipt = { id: entry.id, topic, partition, offset, term, timestamp: timestamp ? toDate(timestamp) : null, level, duplicate };
      entry.sender.stored();
    });
    // Only now, so that an error has all receipts of its call.
    for (const [{ sender }, error] of failed) {
      if (error.retryable || sender.hasEnded) continue;
      sender.fail(new QuorateError(`${this.failures.what} failed: ${error.message}`, { code: error.code, cause: error }));
    }
    const repeated = failed.find(([entry]) => isOpen(entry));
    if (repeated) throw repeated[1];
  }
}
