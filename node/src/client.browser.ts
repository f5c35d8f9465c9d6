import { Feeds } from './feeds.js';
import { type ClientOptions, Gateways } from './gateways.js';
import type { Message } from './message.js';
import { OpenCalls } from './open-calls.js';
import type { OrNull } from './options.js';
import { type AtomicOptions, Publisher, type PublishOptions } from './publish.js';
import { subscribe, type SubscribedRecord, type SubscribeOptions } from './subscribe.js';
import type { Receipt } from './topic-queue.js';
import type { CallOptions } from './topics.js';

/** The client of a web page. Its methods behave as those of the client for Node. */
export class Client {
  readonly #gateways: Gateways;
  readonly #publisher: Publisher;
  readonly #calls: OpenCalls;
  readonly #feeds = new Feeds();

  constructor(options: OrNull<ClientOptions>) {
    this.#gateways = new Gateways(options);
    this.#calls = new OpenCalls(this.#gateways);
    this.#publisher = new Publisher(this.#gateways, this.#calls);
  }

  /**
   * Publishes a message, or several in order, and retries without storing a duplicate.
   *
   * @throws {PublishError} A message has no receipt.
   */
  publish(topic: string, message: Message, options?: OrNull<PublishOptions>): Promise<Receipt>;
  publish(topic: string, messages: Message[], options?: OrNull<PublishOptions>): Promise<Receipt[]>;
  publish(topic: string, given: Message | Message[], options?: OrNull<PublishOptions>): Promise<unknown> {
    return this.#publisher.publish(topic, given, options);
  }

  /** Like `publish`, but stores all messages in one partition, or stores none. */
  publishAtomic(topic: string, messages: Message[], options?: OrNull<AtomicOptions>): Promise<Receipt[]> {
    return this.#publisher.publishAtomic(topic, messages, options);
  }

  /** Waits for the messages so far, as before leaving the page. Throws if one has failed. */
  async flush(options?: OrNull<CallOptions>): Promise<void> {
    return this.#calls.flush(this.#gateways.options<CallOptions>('this call', options).signal);
  }

  /** The records of a topic, each once and in the order of its partition. */
  subscribe(topic: string, options?: OrNull<SubscribeOptions>): AsyncGenerator<SubscribedRecord, void> {
    return subscribe(this.#gateways, this.#feeds, topic, options);
  }
}
