import type { ClientRequest, IncomingMessage } from 'node:http';
import { Agent, request } from 'node:https';
import { addAbortSignal } from 'node:stream';
import type { Credentials } from './credentials.js';
import { fromConnection } from './errors.js';
import { outsideCaller } from './platform.js';
import { errorOf, type Request } from './requests.js';

export { chunks } from './requests.js';

export type Reply = IncomingMessage;

/**
 * Characters of JSON in a request, unless one message has more. As UTF-8 they stay within the
 * gateway's 4 MiB, and as ASCII within the 1 MiB that proxies often allow.
 */
export const CHARACTERS_MAX = 1_000_000;
/** Whether a shared request leaves without the `traceparent` that an instrumentation adds. */
export const REMOVES_TRACE = true as boolean;

/** `quorate cluster clients` shows it. */
const USER_AGENT = 'quorate-node/0.11.0';

/** The progress of a body is seen in steps of this size. */
const PIECE_BYTES = 64 * 1024;

/** Less than the 30 s after which the gateway closes an idle connection. */
const IDLE_MS = 20_000;

/** The connections of one client. */
export class Connections {
  readonly #requests: Agent;
  readonly #streams: Agent;

  constructor({ secureContext }: Credentials) {
    this.#requests = new Agent({ secureContext, keepAlive: true, timeout: IDLE_MS });
    this.#streams = new Agent({ secureContext });
  }

  send(url: string, given: Request, signal: AbortSignal): Promise<Reply> {
    const start = (): Promise<Reply> => send(url, given, given.isStream ? this.#streams : this.#requests, signal);
    return given.isShared ? outsideCaller(start) : start();
  }
}

export function endOnAbort(signal: AbortSignal, reply: Reply): void {
  addAbortSignal(signal, reply);
}

function sendBody(sending: ClientRequest, body: string | undefined, onProgress: (() => void) | undefined): void {
  if (body === undefined || body.length <= PIECE_BYTES) {
    sending.end(body);
    return;
  }
  const bytes = Buffer.from(body);
  sending.setHeader('content-length', bytes.length);
  const sendFrom = (start: number): void => {
    const end = start + PIECE_BYTES;
    if (end >= bytes.length) {
      sending.end(bytes.subarray(start), onProgress);
      return;
    }
    sending.write(bytes.subarray(start, end), (error) => {
      // The request emits the error too.
      if (error) return;
      onProgress?.();
      sendFrom(end);
    });
  };
  sendFrom(0);
}

/**
 * Sends one request. Returns a response that is a success or an upgrade. An abort also ends its
 * body.
 */
async function send(url: string, given: Request, agent: Agent, signal: AbortSignal): Promise<IncomingMessage> {
  const { method, body, onProgress } = given;
  const address = new URL(url);
  const path = address.pathname.replace(/\/$/, '') + given.path;
  const headers = { ...given.headers, 'user-agent': USER_AGENT, ...(body !== undefined && { 'content-type': 'application/json' }) };
  let hasConnected = false as boolean;
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    const sending = request(address, { method, path, headers, agent, signal }, resolve);
    if (given.isShared) sending.removeHeader('traceparent');

    const connected = (): void => {
      hasConnected = true;
      sendBody(sending, typeof body === 'function' ? body() : body, onProgress);
    };
    sending.on('error', reject);
    sending.on('socket', (socket) => (socket.connecting ? socket.once('secureConnect', connected) : connected()));
    sending.on('response', ({ socket, statusCode = 0 }) => {
      if (!onProgress || statusCode >= 300) return;
      socket.on('data', onProgress);
      sending.once('close', () => socket.off('data', onProgress));
    });
    sending.on('upgrade', (upgraded, socket, head) => {
      addAbortSignal(signal, socket).unshift(head);
      resolve(upgraded);
    });
  }).catch((cause: unknown) => {
    throw fromConnection(signal.aborted ? signal.reason : cause, hasConnected ? 'unknown' : 'not_applied');
  });
  const { statusCode = 0, statusMessage = '' } = response;
  if (statusCode < 300) return response;
  throw await errorOf(response, statusCode, statusMessage, response.headers['content-type']);
}
