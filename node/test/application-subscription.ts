// The subscription of application-driver.ts.

import type { Client, StoredRecord } from 'quorate';
import { Inbox } from './inbox.js';

type Event = StoredRecord | 'gap' | 'end';

export class Subscription {
  readonly #stop = new AbortController();
  readonly #events = new Inbox<Event>();
  readonly #connected = Promise.withResolvers<string>();
  /** The loop waits for this after each record, so that it reads only as fast as the commands. */
  #asked = Promise.withResolvers<undefined>();

  /** The package has no option `until`; `onCaughtUp` marks the tail. Resolves when it is connected. */
  async open(client: Client, topic: string, endsAtTail: boolean): Promise<void> {
    const records = client.subscribe(topic, {
      from: 'earliest',
      signal: this.#stop.signal,
      onConnect: this.#connected.resolve,
      onGap: () => this.#events.add('gap'),
      onCaughtUp: () => {
        if (!endsAtTail) return;
        this.#events.add('end');
        this.close();
      },
    });

    const reading = this.#read(records);
    reading.catch((error: unknown) => this.#events.fail(error));
    await Promise.race([this.#connected.promise, reading]);
  }

  async next(ms: number): Promise<Event | undefined> {
    const { items } = this.#events;
    if (items.length === 0) this.#asked.resolve(undefined);

    await this.#events.wait(ms);
    return items[0] === 'end' ? 'end' : items.shift();
  }

  close(): void {
    this.#stop.abort();
    this.#asked.resolve(undefined);
  }

  async #read(records: AsyncIterable<StoredRecord>): Promise<void> {
    for await (const record of records) {
      this.#asked = Promise.withResolvers();
      this.#events.add(record);
      await this.#asked.promise;
    }
  }
}
