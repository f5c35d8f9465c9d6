// What requests and their replies have in common in Node and in a page.

import { fromProblem, type Problem, QuorateError, Refusal, UnusableGateway } from './errors.js';
import { LoopTimer } from './loop-timer.js';
import { concat, toText } from './platform.js';

export interface Request {
  method: string;
  path: string;
  headers?: Record<string, string>;
  /** JSON. A function is called once there is a connection; from then on it may have an effect. */
  body?: string | (() => string);
  /** A stream has a connection of its own. */
  isStream?: boolean;
  /** It has the messages of several calls, so its trace must not become theirs. */
  isShared?: boolean;
  /** Called when a part of a large body was sent, or a part of a successful response received. */
  onProgress?: () => void;
}

/** The gateway pings an event stream every 15 s, and a WebSocket every 30 s. */
export const SILENCE_MAX_MS = 45_000;

/** The body of a reply. Leaving its iteration ends the connection. */
export interface ReplyBody extends AsyncIterable<unknown> {
  destroy(error?: Error): unknown;
}

export async function readJson(body: ReplyBody): Promise<unknown> {
  const parts: Uint8Array[] = [];
  for await (const part of body) parts.push(part as Uint8Array);
  return JSON.parse(toText(concat(parts)));
}

/** The error for a reply whose status is no success. */
export async function errorOf(body: ReplyBody, status: number, phrase: string, type: string | null | undefined): Promise<QuorateError> {
  if (type === 'application/problem+json') return fromProblem((await readJson(body)) as Problem);

  // The body of a proxy's error may repeat the request with its token.
  body.destroy();
  const message = `status ${status} ${phrase} from a proxy or another server`;
  if (status === 413) return new Refusal(message, { code: 'EPROTO' }, status);
  if (status < 500 && status !== 408 && status !== 429) return new UnusableGateway(message, { code: 'EPROTO' });
  return new QuorateError(message, { code: 'EPROTO', retryable: true, outcome: 'unknown' });
}

/**
 * The chunks of a stream that has no regular end. Reads nothing while the caller is busy with a
 * chunk.
 */
export async function* chunks<Chunk>(stream: ReplyBody): AsyncGenerator<Chunk, never> {
  const silent = (): unknown =>
    stream.destroy(Object.assign(new Error(`no data for ${SILENCE_MAX_MS} ms`), { code: 'ETIMEDOUT' }));
  let timer = new LoopTimer(silent, SILENCE_MAX_MS);
  try {
    for await (const chunk of stream) {
      timer.clear();
      yield chunk as Chunk;
      timer = new LoopTimer(silent, SILENCE_MAX_MS);
    }
  } finally {
    timer.clear();
  }
  throw Object.assign(new Error('the gateway has ended the connection'), { code: 'ECONNRESET' });
}
