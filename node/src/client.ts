import { describeGroup, type FinishedJob, finishJob, type GroupDescription, type GroupPosition, type GroupReset, type JobPlace, remove, resetGroup, type ResetOptions } from './administration.js';
import { Feeds } from './feeds.js';
import { type ClientOptions, Gateways } from './gateways.js';
import { type BatchOptions, run, runBatches, type RunOptions } from './group.js';
import { HandlerStarts } from './handler-starts.js';
import type { BatchJob, Handler, RunningJob } from './job.js';
import { get } from './keys.js';
import type { Message } from './message.js';
import { OpenCalls } from './open-calls.js';
import type { OrNull } from './options.js';
import { type AtomicOptions, Publisher, type PublishOptions } from './publish.js';
import type { Bytes, StoredRecord } from './records.js';
import { subscribe, type SubscribedRecord, type SubscribeOptions } from './subscribe.js';
import type { Receipt } from './topic-queue.js';
import { type CallOptions, type CreatedTopic, createTopic, describeTopic, keyPartition, ping, type TopicDescription, type TopicSettings } from './topics.js';

/** A client of a cluster's gateways. It connects when it is used, and needs no closing. */
export class Client {
  readonly #gateways: Gateways;
  readonly #publisher: Publisher;
  readonly #calls: OpenCalls;
  readonly #feeds = new Feeds();
  readonly #starts = new HandlerStarts(() => this.#calls.ended());

  constructor(options?: OrNull<ClientOptions>) {
    this.#gateways = new Gateways(options);
    this.#calls = new OpenCalls(this.#gateways);
    this.#publisher = new Publisher(this.#gateways, this.#calls);
  }

  /**
   * Publishes a message, or several in order. Calls for one topic share requests and keep their
   * order. Repeats a request with the same ids, at the next gateway, until `timeoutMs` is over.
   * After an abort, the messages may or may not be stored.
   *
   * @throws {PublishError} A message has no receipt.
   */
  publish(topic: string, message: Message, options?: OrNull<PublishOptions>): Promise<Receipt>;
  publish(topic: string, messages: Message[], options?: OrNull<PublishOptions>): Promise<Receipt[]>;
  publish(topic: string, given: Message | Message[], options?: OrNull<PublishOptions>): Promise<unknown> {
    return this.#publisher.publish(topic, given, options);
  }

  /**
   * Like `publish`, but stores the messages next to each other in one partition, or stores none.
   * Those without a key and a partition follow the others.
   *
   * @throws {PublishError} No message has a receipt.
   */
  publishAtomic(topic: string, messages: Message[], options?: OrNull<AtomicOptions>): Promise<Receipt[]> {
    return this.#publisher.publishAtomic(topic, messages, options);
  }

  /**
   * Waits until the calls of `publish` and `publishAtomic` so far have ended, as before
   * `process.exit`. An abort ends only the wait.
   *
   * @throws The error of a call that has failed since the last flush ended.
   */
  async flush(options?: OrNull<CallOptions>): Promise<void> {
    return this.#calls.flush(this.#signalOf(options));
  }

  /** The partition of a key, until the topic gets more partitions. Asks a gateway each time. */
  async partitionOf(topic: string, key: Bytes, options?: OrNull<CallOptions>): Promise<number> {
    return keyPartition(this.#gateways, topic, key, this.#signalOf(options));
  }

  /**
   * The records of a topic. Connects when the iteration begins, and resumes after a lost connection
   * without missing or repeating a record. An abort throws the reason of the signal.
   */
  subscribe(topic: string, options?: OrNull<SubscribeOptions>): AsyncGenerator<SubscribedRecord, void> {
    return subscribe(this.#gateways, this.#feeds, topic, options);
  }

  /**
   * Calls `handler` for the records of a consumer group or work queue. A handler that returns
   * acknowledges its record, and one that throws fails the attempt. Resolves after an abort, once
   * the running handlers have ended and their answers are confirmed.
   *
   * @throws {QuorateError} With the code `EUNCONFIRMED` if one of these answers is not.
   */
  run(group: string, topics: string[], handler: Handler<RunningJob>, options?: OrNull<RunOptions>): Promise<void> {
    return run(this.#gateways, { group, topics, handler, starts: this.#starts }, options);
  }

  /**
   * Like `run`, but calls `handler` with several jobs, one batch at a time. A handler that returns
   * acknowledges the jobs for which it has not called `fail`, and one that throws fails all.
   *
   * @throws {QuorateError} As `run` does.
   */
  runBatches(group: string, topics: string[], handler: Handler<BatchJob[]>, options?: OrNull<BatchOptions>): Promise<void> {
    return runBatches(this.#gateways, { group, topics, handler, starts: this.#starts }, options);
  }

  /** The settings, members and positions of a group. */
  async describeGroup(group: string, options?: OrNull<CallOptions>): Promise<GroupDescription> {
    return describeGroup(this.#gateways, group, this.#signalOf(options));
  }

  /** Moves a group to another position, and gives up its unfinished work before that. */
  async resetGroup(group: string, to: GroupPosition, options?: OrNull<ResetOptions>): Promise<GroupReset> {
    return resetGroup(this.#gateways, group, to, options);
  }

  /** Deletes a group and its positions, and stops its members. */
  async deleteGroup(group: string, options?: OrNull<CallOptions>): Promise<void> {
    return remove(this.#gateways, 'group', group, this.#signalOf(options));
  }

  /** Marks an unfinished job as done, so that the group does not deliver it. Throws if it is done. */
  async finishJob(group: string, job: JobPlace, options?: OrNull<CallOptions>): Promise<FinishedJob> {
    return finishJob(this.#gateways, group, job, this.#signalOf(options));
  }

  /** The newest message of a key in a compacted topic. Null if it has none, or is deleted. */
  async get(topic: string, key: Bytes, options?: OrNull<CallOptions>): Promise<StoredRecord | null> {
    return get(this.#gateways, topic, key, this.#signalOf(options));
  }

  /** Creates a topic. Also succeeds if it exists, unless one of the given settings differs. */
  async createTopic(topic: string, settings?: OrNull<TopicSettings> | null, options?: OrNull<CallOptions>): Promise<CreatedTopic> {
    return createTopic(this.#gateways, topic, settings ?? {}, this.#signalOf(options));
  }

  /** The settings and partitions of a topic. */
  async describeTopic(topic: string, options?: OrNull<CallOptions>): Promise<TopicDescription> {
    return describeTopic(this.#gateways, topic, this.#signalOf(options));
  }

  /** Deletes a topic with all its records. */
  async deleteTopic(topic: string, options?: OrNull<CallOptions>): Promise<void> {
    return remove(this.#gateways, 'topic', topic, this.#signalOf(options));
  }

  /** Throws unless a gateway accepts the credentials and a broker answers. Needs no permission. */
  async ping(options?: OrNull<CallOptions>): Promise<void> {
    return ping(this.#gateways, this.#signalOf(options));
  }

  #signalOf(options: OrNull<CallOptions> | undefined): AbortSignal | undefined {
    return this.#gateways.options<CallOptions>('this call', options).signal;
  }
}
