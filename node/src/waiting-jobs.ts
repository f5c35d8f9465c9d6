// The jobs that a member has received and not started, and which of them start next.

import type { Answer, Delivery } from './attempts.js';

/** From this attempt on a job is a batch by itself, so that a bad one fails no others. */
const ALONE_FROM_ATTEMPT = 3;

/** A gateway sends nothing beyond 4 MiB, of which the rest may be keys, headers and its bookkeeping. */
const FULL_BYTES = 3 << 20;

const bytesOf = ({ message }: Delivery): number => Buffer.byteLength(message.payload ?? '') + Buffer.byteLength(message.payload_base64 ?? '', 'base64');
export const partitionOf = ({ topic, partition }: Pick<Delivery, 'topic' | 'partition'>): string => `${topic}/${partition}`;

interface WaitingJob {
  delivery: Delivery;
  arrivedAt: number;
  bytes: number;
}

export class WaitingJobs {
  /** Whether each partition has a lane of its own. Otherwise all jobs are in one. */
  isPartitioned = false;
  /** Each has at least one job, in the order of arrival. The first lane has the next turn. */
  readonly #lanes = new Map<string, WaitingJob[]>();
  #length = 0;
  #bytes = 0;
  #alone = 0;
  /** By the id of a request that gives records back: the partitions whose later ones go with them. */
  readonly #returning = new Map<string, Set<string>>();

  get length(): number {
    return this.#length;
  }

  get receipts(): string[] {
    return [...this.#lanes.values()].flat().map(({ delivery }) => delivery.receipt);
  }

  /** How long the oldest job has waited. */
  get waitedMs(): number {
    let oldest = Infinity;
    for (const [first] of this.#lanes.values()) oldest = Math.min(oldest, first?.arrivedAt ?? Infinity);
    return performance.now() - oldest;
  }

  /** Ignores a job that was on its way when an earlier one went back. */
  add(delivery: Delivery): void {
    const name = this.#laneOf(delivery);
    for (const partitions of this.#returning.values()) if (partitions.has(name)) return;

    const job = { delivery, arrivedAt: performance.now(), bytes: bytesOf(delivery) };
    const lane = this.#lanes.get(name);
    if (lane) lane.push(job);
    else this.#lanes.set(name, [job]);
    this.#count(job, 1);
  }

  /** Whether waiting would not make the next batch larger. */
  hasFullBatch(max: number): boolean {
    return this.#length >= max || this.#alone > 0 || this.#bytes >= FULL_BYTES;
  }

  takeBatch(max: number): Delivery[] {
    const batch: Delivery[] = [];
    for (const [name, lane] of [...this.#lanes]) {
      const room = max - batch.length;
      const end = lane.findIndex((job, at) => at === room || isAlone(job));
      if (end === 0 && batch.length === 0) return this.#remove(name, 0, 1);
      batch.push(...this.#remove(name, 0, end < 0 ? room : end));
    }
    return batch;
  }

  /** Takes the next job, unless each belongs to one of these partitions. The lanes take turns. */
  takeOutside(partitions: Set<string>): Delivery | undefined {
    for (const [name, lane] of this.#lanes) {
      if (partitions.has(name)) continue;

      const [delivery] = this.#remove(name, 0, 1);
      if (this.#lanes.size > 1 && this.#lanes.delete(name)) this.#lanes.set(name, lane);
      return delivery;
    }
    return undefined;
  }

  takeAll(): Delivery[] {
    return [...this.#lanes.keys()].flatMap((name) => this.#remove(name, 0, Infinity));
  }

  takePartition(partition: Pick<Delivery, 'topic' | 'partition'>): Delivery[] {
    return this.#remove(partitionOf(partition), 0, Infinity);
  }

  /** Takes a job, and in partition order drops the later ones of its partition. */
  takeByReceipt(receipt: string): Delivery | undefined {
    for (const [name, lane] of this.#lanes) {
      const at = lane.findIndex(({ delivery }) => delivery.receipt === receipt);
      if (at >= 0) return this.#remove(name, at, this.isPartitioned ? Infinity : 1)[0];
    }
    return undefined;
  }

  /** Drops the waiting jobs of the partitions of these. */
  dropPartitionsOf(deliveries: Delivery[]): void {
    for (const name of new Set(deliveries.map(partitionOf))) this.#remove(name, 0, Infinity);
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
    this.takeAll();
    this.#returning.clear();
  }

  #laneOf(delivery: Delivery): string {
    return this.isPartitioned ? partitionOf(delivery) : '';
  }

  #remove(name: string, start: number, count: number): Delivery[] {
    const lane = this.#lanes.get(name) ?? [];
    const jobs = lane.splice(start, count);
    if (lane.length === 0) this.#lanes.delete(name);

    for (const job of jobs) this.#count(job, -1);
    return jobs.map(({ delivery }) => delivery);
  }

  #count(job: WaitingJob, sign: 1 | -1): void {
    this.#length += sign;
    this.#bytes += sign * job.bytes;
    if (isAlone(job)) this.#alone += sign;
  }
}

const isAlone = ({ delivery }: WaitingJob): boolean => delivery.attempt >= ALONE_FROM_ATTEMPT;

export const goesBack = ({ kind }: Answer): boolean => kind === 'nack' || kind === 'requeue';

/** In partition order, no job is done before an earlier one that goes back. */
export function inPartitionOrder(answers: Answer[]): Answer[] {
  if (!answers.some(goesBack)) return answers;

  const stopped = new Set<string>();
  return answers.map((answer) => {
    const partition = partitionOf(answer.delivery);
    if (goesBack(answer)) stopped.add(partition);
    return goesBack(answer) || !stopped.has(partition) ? answer : { delivery: answer.delivery, kind: 'requeue' };
  });
}
