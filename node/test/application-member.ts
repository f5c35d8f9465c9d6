// The worker of application-driver.ts, in the styles `handlers` and `batches`.

import { setImmediate } from 'node:timers/promises';
import { type BatchJob, type Client, type Job, Reject, Retry, type RunOptions } from 'quorate';
import { Inbox } from './inbox.js';

export type Answer = 'ack' | 'nack' | 'reject';

export interface Taken {
  handle: string;
  job: Job;
}

const HANDLERS = 4;
const BATCH_JOBS = 8;

function settingOf(pair: string): [string, string | number | boolean] {
  const [name = '', value = ''] = pair.split('=');
  if (value === 'true' || value === 'false') return [name, value === 'true'];
  return [name, /^\d+$/.test(value) ? Number(value) : value];
}

export class Member {
  readonly #stop = new AbortController();
  readonly #started = new Inbox<Taken>();
  /** The jobs without an answer. Each has a promise, which its handler awaits. */
  readonly #held = new Map<string, { job: Job; ending: PromiseWithResolvers<undefined> }>();
  #nextHandle = 0;
  #running: Promise<void> | undefined;

  constructor(private readonly client: Client) {}

  /** Resolves when the group has accepted the member. */
  async join([group = '', topic = '', style, ...pairs]: string[]): Promise<void> {
    const connected = Promise.withResolvers<string>();
    const options: RunOptions = { settings: Object.fromEntries(pairs.map(settingOf)), signal: this.#stop.signal, onConnect: connected.resolve };

    this.#running =
      style === 'handlers'
        ? this.client.run(group, [topic], (job) => this.#handle(job), { ...options, parallel: HANDLERS })
        : this.client.runBatches(group, [topic], (jobs) => this.#handleBatch(jobs), { ...options, max: BATCH_JOBS });
    this.#running.catch((error: unknown) => this.#started.fail(error));
    await Promise.race([connected.promise, this.#running]);
  }

  async take(ms: number): Promise<Taken[]> {
    await this.#started.wait(ms);
    return this.#started.items.splice(0);
  }

  /** A request whose reply fails gets a nack in place of its ack. */
  async answer(handle: string, answer: Answer): Promise<void> {
    const held = this.#held.get(handle);
    if (!held) throw new Error(`no job has the handle ${handle}`);
    this.#held.delete(handle);

    try {
      if (answer === 'ack') {
        await this.#replyIfRequest(held.job);
        held.ending.resolve(undefined);
      } else {
        held.ending.reject(answer === 'nack' ? new Retry('failed') : new Reject('rejected'));
      }
    } catch (error) {
      held.ending.reject(error);
      throw error;
    } finally {
      // The handler has ended by then.
      await setImmediate();
    }
  }

  /** Stops the worker, whose handlers give their jobs back. */
  async stop(): Promise<void> {
    this.#stop.abort();
    for (const { ending } of this.#held.values()) ending.reject(this.#stop.signal.reason);
    await this.#running;
  }

  /** A handler also ends when its job is taken from the worker. A later answer has no effect. */
  #handle(job: Job): Promise<undefined> {
    const handle = String(this.#nextHandle++);
    const ending = Promise.withResolvers<undefined>();
    job.signal.addEventListener('abort', () => ending.reject(job.signal.reason));

    this.#held.set(handle, { job, ending });
    this.#started.add({ handle, job });
    return ending.promise;
  }

  async #handleBatch(jobs: BatchJob[]): Promise<void> {
    await Promise.all(jobs.map((job) => this.#handle(job).catch(job.fail)));
  }

  async #replyIfRequest({ headers, value, resultId }: Job): Promise<void> {
    const topic = headers['quorate-reply-to'];
    if (typeof topic === 'string') await this.client.publish(topic, { value, id: resultId, headers: { 'quorate-request': headers['quorate-request'] ?? null } });
  }
}
