// The requests of a web page. Unlike a WebSocket or an `EventSource`, `fetch` shows the status of a
// refusal, and the gateway's pings.

import { onAbort } from './aborts.js';
import type { Credentials } from './credentials.js';
import { fromConnection } from './errors.js';
import { pageSignal } from './page.js';
import { errorOf, type ReplyBody, type Request } from './requests.js';

export { chunks } from './requests.js';

/** `fetch` reports no progress of an upload, so a request must suit a slow link. */
export const CHARACTERS_MAX = 32_000;
/** An instrumentation adds its headers inside `fetch`. */
export const REMOVES_TRACE = false as boolean;

/** A browser tells a script nothing about the cause. */
const NO_REPLY = "no reply; check that the gateway runs, that the browser trusts its certificate, and that gateway.cors_origins has the page's origin";

export class Reply implements ReplyBody {
  constructor(
    private readonly response: Response,
    readonly connection: AbortController,
    private readonly onProgress: (() => void) | undefined,
  ) {}

  destroy(error?: Error): void {
    this.connection.abort(error);
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<Uint8Array, void> {
    const reader = this.response.body?.getReader();
    if (!reader) return;

    try {
      for (let read = await reader.read(); !read.done; read = await reader.read()) {
        this.onProgress?.();
        yield read.value;
      }
    } catch (cause) {
      throw reasonOf(this.connection.signal, 'the connection is lost', cause);
    } finally {
      this.destroy();
    }
  }
}

/** The browser keeps the connections. */
export class Connections {
  constructor(private readonly credentials: Credentials) {}

  async send(url: string, { method, path, headers, body, isStream, onProgress }: Request, signal: AbortSignal): Promise<Reply> {
    const connection = new AbortController();
    follow(signal, connection);
    if (isStream) follow(pageSignal(), connection);

    const options: RequestInit = {
      method,
      // Outside `fetch`, where an invalid value would look like a failed connection.
      headers: new Headers({ ...headers, ...(body !== undefined && { 'content-type': 'application/json' }) }),
      body: typeof body === 'function' ? body() : body,
      credentials: this.credentials.mode,
      // The cache would make a second stream of the same address wait for the first one.
      cache: isStream ? 'no-store' : 'default',
      redirect: 'error',
      signal: connection.signal,
    };
    const response = await fetch(url + path, options).catch((cause: unknown) => {
      const reason = reasonOf(connection.signal, NO_REPLY, cause);
      connection.abort();
      throw fromConnection(reason, method === 'GET' ? 'not_applied' : 'unknown');
    });

    const reply = new Reply(response, connection, response.ok ? onProgress : undefined);
    if (response.ok) return reply;
    throw await errorOf(reply, response.status, response.statusText, response.headers.get('content-type'));
  }
}

export function endOnAbort(signal: AbortSignal, reply: Reply): void {
  follow(signal, reply.connection);
}

function follow(signal: AbortSignal, connection: AbortController): void {
  const abort = (): void => connection.abort(signal.reason);
  if (signal.aborted) abort();
  else if (!connection.signal.aborted) onAbort(connection.signal, onAbort(signal, abort));
}

function reasonOf(signal: AbortSignal, message: string, cause: unknown): unknown {
  return signal.aborted ? signal.reason : Object.assign(new Error(message, { cause }), { code: 'ENETWORK' });
}
