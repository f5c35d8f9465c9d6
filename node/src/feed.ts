// What a subscription needs from one of its connections, whatever carries it.

import type { ClusterClock } from './cluster-clock.js';
import type { WireRecord } from './records.js';

export interface Wanted {
  topic: string;
  from: string;
  partition: number | undefined;
  /** Takes precedence over `from`. */
  after: string | undefined;
}

export interface Gap {
  topic: string;
  partition: number;
  from: number;
  /** Exclusive. */
  to: number;
  reason: string;
}

export interface FeedEvent {
  /** Where the subscription is after this event. */
  position: string;
  record?: WireRecord;
  gap?: Gap;
  isCaughtUp?: boolean;
}

export interface Feed {
  /** The events that arrive together. Throws when the connection fails or ends. */
  events: AsyncGenerator<FeedEvent[], void>;
  clock: ClusterClock;
  endOnAbort(signal: AbortSignal): void;
}
