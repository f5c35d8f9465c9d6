import { onAbort } from './aborts.js';
import { QuorateError } from './errors.js';
import type { Gap, Wanted } from './feed.js';
import type { Feeds } from './feeds.js';
import type { Call, Gateways } from './gateways.js';
import { type OrNull, pathOf } from './options.js';
import { StoredRecord, type WireRecord } from './records.js';

export interface SubscribeOptions {
  /** Where to begin without `after`. Default: `latest`. */
  from?: 'earliest' | 'latest' | `offset:${number}` | `last:${number}` | `time:${string}` | Date;
  /** The `position` of a record of an earlier subscription, after which this one continues. */
  after?: string;
  /** Only this partition. Default: all. */
  partition?: number;
  /**
   * Gets the records that are missing, after which the subscription continues. Without it, the
   * error is thrown.
   */
  onGap?: (gap: GapError) => void;
  /** Called for each connection. From the first call on, the subscription misses no record. */
  onConnect?: (gateway: string) => void;
  /** Called when a connection has ended or is silent. No record comes until `onConnect`. */
  onDisconnect?: (gateway: string) => void;
  /** Called once for each connection, when the loop has had the records that were stored before it. */
  onCaughtUp?: () => void;
  signal?: AbortSignal;
}

export interface SubscribedRecord extends StoredRecord {
  /** The position after this record in all partitions, for `after`. */
  readonly position: string;
}

/**
 * Records are missing, for example because retention has removed them. `position` is the one after
 * the gap.
 */
export class GapError extends QuorateError {
  override name = 'GapError';

  constructor(
    readonly gap: Gap,
    readonly position: string,
  ) {
    super(`${gap.topic}/${gap.partition} lacks the offsets ${gap.from} to ${gap.to - 1}: ${gap.reason}`, { code: 'GAP' });
  }
}

class PositionedRecord extends StoredRecord implements SubscribedRecord {
  constructor(
    wire: WireRecord,
    readonly position: string,
  ) {
    super(wire);
  }
}

export function subscribe(gateways: Gateways, feeds: Feeds, topic: string, given?: OrNull<SubscribeOptions>): AsyncGenerator<SubscribedRecord, void> {
  const options = gateways.options<SubscribeOptions>('subscribe', given);
  if (options.after?.trim() === '') throw new TypeError('`after` is empty; pass the `position` of a record, or null to begin at `from`');
  const stop = new AbortController();
  const records = read(gateways, feeds, wantedBy(topic, options), options, stop);
  // A generator takes these calls only after the record that it waits for.
  const [finish, fail] = [records.return.bind(records), records.throw.bind(records)];
  records.return = (value) => (stop.abort(), finish(value));
  records.throw = (error: unknown) => (stop.abort(), fail(error));
  return records;
}

function wantedBy(topic: string, { from = 'latest', after, partition }: SubscribeOptions): Wanted {
  // Checks the name.
  pathOf('topic', topic);

  const resumed = [...new Set(after?.match(/\d+(?=:)/g)?.map(Number))];
  if (partition !== undefined && resumed.some((each) => each !== partition)) {
    throw new TypeError(`\`after\` is a position in other partitions than ${partition}; leave out \`partition\` or \`after\``);
  }
  // Only a subscription to one partition has a position without the first one.
  partition ??= resumed.includes(0) ? undefined : resumed[0];
  return { topic, from: typeof from === 'string' ? from : `time:${from.toISOString()}`, partition, after };
}

async function* read(
  gateways: Gateways,
  feeds: Feeds,
  wanted: Wanted,
  { onGap, onConnect, onDisconnect, onCaughtUp, signal: given }: SubscribeOptions,
  stop: AbortController,
): AsyncGenerator<SubscribedRecord, void> {
  given?.throwIfAborted();
  const { signal } = stop;
  const unwatch = given && onAbort(given, () => stop.abort(given.reason));
  const call: Call = { what: `subscribing to ${wanted.topic}`, signal };
  let { after } = wanted;
  try {
    for (;;) {
      // The gateway reports an outage with status 200 and an event, so an attempt includes the
      // first event.
      const { feed, first, gateway } = await gateways.retry(call, async (send, gateway, ...more) => {
        const feed = await feeds.opening({ ...wanted, after })(send, gateway, ...more);
        return { feed, first: await feed.events.next(), gateway };
      });
      call.endless = true;
      const recover = (cause: unknown): Promise<undefined> => {
        if (!signal.aborted) onDisconnect?.(gateway);
        return gateways.recover(call, gateway, cause);
      };

      const hasHistory = after !== undefined || wanted.from !== 'latest';
      let hasCaughtUp = false;
      try {
        feed.endOnAbort(signal);
        onConnect?.(gateway);
        for (let next: typeof first | undefined = first; next && !next.done; next = await feed.events.next().catch(recover)) {
          for (const { position, record, gap, isCaughtUp } of next.value) {
            signal.throwIfAborted();
            after = position;

            if (!hasCaughtUp && (isCaughtUp || !hasHistory)) {
              hasCaughtUp = true;
              onCaughtUp?.();
            }
            if (record && !feed.clock.hasExpired(record)) yield new PositionedRecord(record, position);
            else if (record?.tombstone_at_expiry) yield new PositionedRecord({ ...record, value: null, value_base64: undefined }, position);
            if (!gap) continue;
            if (!onGap) throw new GapError(gap, position);
            onGap(new GapError(gap, position));
          }
        }
      } finally {
        await feed.events.return();
      }
    }
  } catch (error) {
    const hasReturned = signal.aborted && error === signal.reason && error !== given?.reason;
    if (!hasReturned) throw error;
  } finally {
    unwatch?.();
  }
}
