import { QuorateError } from './errors.js';
import type { Gateways } from './gateways.js';
import type { Encoded } from './message.js';
import type { Receipt } from './topic-queue.js';
import { describeTopic } from './topics.js';

/** How long the first atomic batch of a topic may wait to learn the number of its partitions. */
const DESCRIBE_MS = 2_000;

/** Warns once for each topic of ids that drop a message, or that let it be stored twice. */
export class IdWarnings {
  readonly #described = new Set<string>();

  constructor(private readonly gateways: Gateways) {}

  checkDistinct(topic: string, messages: Encoded[]): void {
    const byId = new Map(messages.map(({ id, json }) => [id, json]));
    if (messages.every(({ id, json }) => byId.get(id) === json)) return;

    const loss = 'different messages of one call have the same id, and a partition stores only the first';
    this.gateways.warnOnce(`publishing to ${topic}: ${loss}; give each its own, as with job.resultIdOf(number)`);
  }

  /** For a stored atomic batch whose first id has chosen its partition. */
  async checkPartitions(topic: string, receipts: Receipt[]): Promise<void> {
    if (receipts[0]?.partition === 0 && !(await this.#findsPartitions(topic))) return;

    const risk = 'an atomic batch has ids but no key or partition, so a repetition in another order may be stored twice';
    this.gateways.warnOnce(`publishing to ${topic}: ${risk}; give the batch a key`);
  }

  /** Asks once. If that fails, the first receipt from another partition gives the warning. */
  async #findsPartitions(topic: string): Promise<boolean> {
    if (this.#described.has(topic)) return false;
    this.#described.add(topic);

    const signal = AbortSignal.timeout(DESCRIBE_MS);
    try {
      return (await describeTopic(this.gateways, topic, signal)).partitions > 1;
    } catch (error) {
      if (signal.aborted || error instanceof QuorateError) return false;
      throw error;
    }
  }
}
