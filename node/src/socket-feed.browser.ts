// The events of one subscription on a shared WebSocket, until its loop takes them.

import { onAbort } from './aborts.js';
import { ClusterClock } from './cluster-clock.js';
import type { Feed, FeedEvent, Gap } from './feed.js';
import { type RecordEvent, wireOf } from './socket-messages.js';

/** A page cannot slow a WebSocket down, so a subscription pauses when so much waits for its loop. */
const WAITING_CHARACTERS_MAX = 2_000_000;

export type SubscriptionMessage =
  | RecordEvent
  | { type: 'ack'; position: string; ts: string }
  | { type: 'info'; msg: 'caught_up'; position: string; ts: string }
  | ({ type: 'info'; msg: 'gap' } & Gap);

/** What a feed asks of its socket. */
export interface FeedControl {
  /** Ends the subscription at the gateway, if it has one. No further message arrives. */
  unsubscribe(): void;
  resubscribe(after: string): void;
  leave(): void;
}

export class SocketFeed implements Feed {
  readonly events = this.#read();
  readonly clock = new ClusterClock();
  #waiting: FeedEvent[] = [];
  #characters = 0;
  #isPaused = false;
  #failure: { error: unknown } | undefined;
  #wake: (() => void) | undefined;
  readonly #unwatch: (() => void)[] = [];
  /** The first entry of a position, which names the topic. */
  #topic = '';
  #next = new Map<number, number>();

  constructor(private readonly control: FeedControl) {}

  endOnAbort(signal: AbortSignal): void {
    if (signal.aborted) this.fail(signal.reason);
    else if (!this.#failure) this.#unwatch.push(onAbort(signal, () => this.fail(signal.reason)));
  }

  receive(message: SubscriptionMessage, characters: number): void {
    if (message.type === 'event') {
      this.#advance(message.partition, message.offset + 1);
      this.#waiting.push({ position: this.#position, record: wireOf(message) });
    } else if ('position' in message) {
      this.clock.observe(Date.parse(message.ts));
      const [topic = '', ...entries] = message.position.split(',');
      this.#topic = topic;
      this.#next = new Map(entries.map((entry) => entry.split(':').map(Number) as [number, number]));
      this.#waiting.push({ position: message.position, isCaughtUp: message.type === 'info' });
    } else {
      const { topic, partition, from, to, reason } = message;
      this.#advance(partition, to);
      this.#waiting.push({ position: this.#position, gap: { topic, partition, from, to, reason } });
    }

    this.#characters += characters;
    if (this.#characters > WAITING_CHARACTERS_MAX && !this.#wake) {
      this.#isPaused = true;
      this.control.unsubscribe();
    }
    this.#wake?.();
  }

  /** The loop gets the error after the events that have arrived. */
  fail(error: unknown): void {
    if (this.#failure) return;

    this.#failure = { error };
    this.control.unsubscribe();
    this.control.leave();
    for (const unwatch of this.#unwatch) unwatch();
    this.#wake?.();
  }

  /** Partitions that were added before this one begin at 0. */
  #advance(partition: number, next: number): void {
    if (!this.#next.has(partition)) {
      for (let added = Math.max(...this.#next.keys()) + 1; added < partition; added++) this.#next.set(added, 0);
    }
    this.#next.set(partition, next);
  }

  get #position(): string {
    let position = this.#topic;
    for (const [partition, next] of this.#next) position += `,${partition}:${next}`;
    return position;
  }

  async *#read(): AsyncGenerator<FeedEvent[], void> {
    try {
      for (;;) {
        if (this.#waiting.length > 0) {
          this.#characters = 0;
          yield this.#waiting.splice(0);
          continue;
        }
        if (this.#failure) throw this.#failure.error;

        if (this.#isPaused) this.control.resubscribe(this.#position);
        this.#isPaused = false;
        await new Promise<void>((resolve) => (this.#wake = resolve));
        this.#wake = undefined;
      }
    } finally {
      this.fail(new Error('the subscription has ended'));
    }
  }
}
