import { openStream } from './event-stream.js';
import type { Feed, Wanted } from './feed.js';
import type { Attempt } from './gateways.js';

/** Connects the subscriptions of a client. In Node, each has a stream, which its reader slows down. */
export class Feeds {
  opening(wanted: Wanted): Attempt<Feed> {
    return (send) => openStream(wanted, send);
  }
}
