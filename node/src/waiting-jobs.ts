// The jobs that a member has received and not started, and which of them form the next batch.

import type { Answer, Delivery } from './attempts.js';

/** From this attempt on a job is a batch by itself, so that a bad one fails no others. */
const ALONE_FROM_ATTEMPT = 3;

/** A gateway sends nothing beyond 4 MiB, of which the rest may be keys, headers and its bookkeeping. */
const FULL_BYTES = 3 << 20;

const bytesOf = ({ message }: Delivery): number => Buffer.byteLength(message.payload ?? '') + Buffer.byteLength(message.payload_base64 ?? '', 'base64');
const partitionOf = ({ topic, partition }: Delivery): string => `${topic}/${partition}`;

export class WaitingJobs {
  #jobs: { delivery: Delivery; arrivedAt: number; bytes: number }[] = [];
  /** By the id of a request that gives records back: the partitions whose later ones go with them. */
  readonly #returning = new Map<string, Set<string>>();

  get length(): number {
    return this.#jobs.length;
  }

  get receipts(): string[] {
    return this.#jobs.map(({ delivery }) => delivery.receipt);
  }

  /** How long the oldest job has waited. */
  get waitedMs(): number {
    return performance.now() - (this.#jobs[0]?.arrivedAt ?? Infinity);
  }

  /** Ignores a job that was on its way when an earlier one went back. */
  add(delivery: Delivery): void {
    for (const partitions of this.#returning.values()) if (partitions.has(partitionOf(delivery))) return;
    this.#jobs.push({ delivery, arrivedAt: performance.now(), bytes: bytesOf(delivery) });
  }

  /** Whether waiting would not make the next batch larger. */
  hasFullBatch(max: number): boolean {
    let sum = 0;
    return this.#jobs.length >= max || this.#jobs.some(({ delivery, bytes }) => delivery.attempt >= ALONE_FROM_ATTEMPT || (sum += bytes) >= FULL_BYTES);
  }

  takeBatch(max: number): Delivery[] {
    const alone = this.#jobs.findIndex(({ delivery }, at) => at === max || delivery.attempt >= ALONE_FROM_ATTEMPT);
    return this.take(alone < 0 ? max : Math.max(alone, 1));
  }

  take(count: number): Delivery[] {
    return this.#jobs.splice(0, count).map(({ delivery }) => delivery);
  }

  /** Takes a job, and with `withLater` also the later ones of its partition. */
  takeByReceipt(receipt: string, withLater: boolean): Delivery | undefined {
    const at = this.#jobs.findIndex(({ delivery }) => delivery.receipt === receipt);
    const found = this.#jobs[at]?.delivery;
    if (!found) return undefined;

    const goes = (delivery: Delivery, index: number): boolean => index === at || (withLater && index > at && partitionOf(delivery) === partitionOf(found));
    this.#jobs = this.#jobs.filter(({ delivery }, index) => !goes(delivery, index));
    return found;
  }

  /** Drops the waiting jobs of the partitions of these. */
  dropPartitionsOf(deliveries: Delivery[]): void {
    const partitions = new Set(deliveries.map(partitionOf));
    this.#jobs = this.#jobs.filter(({ delivery }) => !partitions.has(partitionOf(delivery)));
  }

  /** Until the reply to a request, ignores the jobs of the partitions of those that it gives back. */
  ignoreUntilReply(id: string, deliveries: Delivery[]): void {
    this.#returning.set(id, new Set(deliveries.map(partitionOf)));
  }

  /** Returns whether jobs were ignored until this reply. */
  noteReply(id: string): boolean {
    return this.#returning.delete(id);
  }

  clear(): void {
    this.#jobs = [];
    this.#returning.clear();
  }
}

export const goesBack = ({ kind }: Answer): boolean => kind === 'nack' || kind === 'requeue';

/** In partition order, no job is done before an earlier one that goes back. */
export function inPartitionOrder(answers: Answer[]): Answer[] {
  const stopped = new Set<string>();
  return answers.map((answer) => {
    const partition = partitionOf(answer.delivery);
    if (goesBack(answer)) stopped.add(partition);
    return goesBack(answer) || !stopped.has(partition) ? answer : { delivery: answer.delivery, kind: 'requeue' };
  });
}
