// One connection of a subscription, as server-sent events.

import { ClusterClock } from './cluster-clock.js';
import { fromProblem, type Problem, type QuorateError } from './errors.js';
import type { Feed, FeedEvent, Gap, Wanted } from './feed.js';
import type { Send } from './gateways.js';
import { chunks, endOnAbort, type Reply } from './http.js';
import { pathOf } from './options.js';
import { type Binary, concat, toBinary, toText } from './platform.js';
import type { WireRecord } from './records.js';

const [LINE_FEED, DATA, EVENT, ID, COMMENT] = [...toBinary('\ndei:')] as [number, number, number, number, number];

export async function openStream({ topic, from, partition, after }: Wanted, send: Send): Promise<Feed> {
  const query = new URLSearchParams({ from, ...(partition !== undefined && { partition: String(partition) }) });
  const path = `${pathOf('topic', topic)}/records?${query.toString()}`;
  const headers = { accept: 'text/event-stream', ...(after ? { 'last-event-id': after } : {}) };

  const response = await send({ method: 'GET', path, headers, isStream: true });
  const clock = new ClusterClock();
  return { events: parse(response, clock), clock, endOnAbort: (signal) => endOnAbort(signal, response) };
}

function eventOf(position: string, name: string | undefined, data: string | undefined): FeedEvent {
  if (data === undefined) return { position };
  if (name === undefined) return { position, record: JSON.parse(data) as WireRecord };
  return name === 'gap' ? { position, gap: JSON.parse(data) as Gap } : { position, isCaughtUp: name === 'caught_up' };
}

/**
 * The server-sent events that have an id, as they arrive together. Throws when the stream fails or
 * ends. Each field is decoded by itself: a slice of a string would keep all of it in memory.
 */
async function* parse(response: Reply, clock: ClusterClock): AsyncGenerator<FeedEvent[], void> {
  let parts: Binary[] = [];
  let id: string | undefined, event: string | undefined, data: string | undefined;
  for await (const chunk of chunks<Binary>(response)) {
    parts.push(chunk);
    // A large record is copied once, and not once for each of its chunks.
    if (!chunk.includes(LINE_FEED)) continue;
    const bytes = concat(parts);
    const events: FeedEvent[] = [];
    let failure: QuorateError | undefined;
    let start = 0;
    for (let end; !failure && (end = bytes.indexOf(LINE_FEED, start)) >= 0; start = end + 1) {
      // The first letters of the gateway's fields differ.
      const letter = bytes[start];
      if (letter === DATA) data = toText(bytes, start + 'data: '.length, end);
      else if (letter === ID) id = toText(bytes, start + 'id: '.length, end);
      else if (letter === EVENT) event = toText(bytes, start + 'event: '.length, end);
      else if (letter === COMMENT) clock.observe(Number(toText(bytes, start + ': '.length, end)));
      else if (letter === LINE_FEED) {
        if (event === 'failed' && data) failure = fromProblem(JSON.parse(data) as Problem);
        else if (id !== undefined) events.push(eventOf(id, event, data));
        id = event = data = undefined;
      }
    }
    parts = [bytes.subarray(start)];
    if (events.length > 0) yield events;
    if (failure) throw failure;
  }
}
