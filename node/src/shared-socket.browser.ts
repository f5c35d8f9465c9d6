// The WebSocket that carries the subscriptions of a page to one gateway.

import { onAbort, untilAbort } from './aborts.js';
import { fromProblem, Interruption, QuorateError, Refusal } from './errors.js';
import type { Feed, Wanted } from './feed.js';
import { pageSignal } from './page.js';
import { SocketFeed, type SubscriptionMessage } from './socket-feed.js';
import { type ErrorMessage, errorOfMessage } from './socket-messages.js';

export { SILENCE_MAX_MS } from './requests.js';

/** A page does not see the gateway's pings, so it sends its own after so much silence. */
const PING_MS = 15_000;
/** The close code for credentials that have ended, or no longer allow a subscription. */
const POLICY_VIOLATION = 1008;

type Notice = { type: 'info'; msg: 'topic_deleted' | 'draining'; topic: string };
type Message = (SubscriptionMessage | ErrorMessage | Notice | { type: 'pong' }) & { request_id?: string; client_id?: string };

export class SharedSocket {
  /** False if the socket could not be opened. */
  readonly opened: Promise<boolean>;
  /** Whether it has ended because nothing arrived in time. */
  wasSilent = false;
  /** Whether that silence may have been a large record, at which the last socket has ended too. */
  mayHaveBeenSlow = false;
  readonly #end = new AbortController();
  #socket: WebSocket | undefined;
  #users = 0;
  #lastId = 0;
  #silentMs = 0;
  /** By their `client_id`, which is also the id of their request. */
  readonly #feeds = new Map<string, SocketFeed>();
  /** The ids of those that continue after a position, and have not caught up. */
  readonly #resuming = new Set<string>();
  /** The callers that wait for a reply. */
  readonly #replies = new Map<string, (reply: Message) => void>();
  #renewal: Promise<void> | undefined;

  constructor(
    gateway: string,
    private token: string | undefined,
    openMs: number,
    readonly silenceMs: number,
  ) {
    const page = pageSignal();
    onAbort(this.#end.signal, onAbort(page, () => this.#close(page.reason)));
    if (page.aborted) this.#close(page.reason);

    const timer = setTimeout(() => this.#closeSilent(openMs), openMs);
    this.opened = untilAbort(this.#open(gateway), this.#end.signal)
      .then(() => true)
      .catch((error: unknown) => {
        this.#close(error);
        if (error instanceof Interruption) throw error;
        return false;
      })
      .finally(() => clearTimeout(timer));
  }

  get hasEnded(): boolean {
    return this.#end.signal.aborted;
  }

  /** Keeps the socket open until the result is called. */
  use(): () => void {
    this.#users++;
    return () => {
      if (--this.#users === 0) this.#close(lost('the socket has no subscription'));
    };
  }

  /** Resolves when the gateway has confirmed the subscription. */
  async subscribe({ topic, from, partition, after }: Wanted, token: string | undefined, signal: AbortSignal): Promise<Feed> {
    if (token !== this.token) this.#renewal = this.#renew(token);
    if (this.#renewal) await untilAbort(this.#renewal, signal);
    this.#end.signal.throwIfAborted();

    let id: string | undefined;
    const start = async (after: string | undefined): Promise<void> => {
      const own = (id = String(++this.#lastId));
      this.#feeds.set(own, feed);
      if (after !== undefined) this.#resuming.add(own);
      const partitions = partition === undefined ? undefined : [partition];
      await this.#ask(own, { type: 'subscribe', topic, client_id: own, background: true, raw: true, policy: 'pause', from, partitions, after });
    };
    const feed: SocketFeed = new SocketFeed({
      unsubscribe: () => {
        if (id === undefined || !this.#feeds.delete(id)) return;
        this.#resuming.delete(id);
        this.#send({ type: 'unsubscribe', topic, client_id: id, request_id: `end-${id}` });
      },
      resubscribe: (after) => void start(after).catch((error: unknown) => feed.fail(error)),
      leave: this.use(),
    });
    feed.endOnAbort(this.#end.signal);

    try {
      await untilAbort(start(after), signal);
    } catch (error) {
      feed.fail(error);
      throw error;
    }
    return feed;
  }

  /** The token of another principal is refused. Then all subscriptions connect again with it. */
  async #renew(token: string | undefined): Promise<void> {
    this.token = token;
    await this.#ask(String(++this.#lastId), { type: 'renew', token }).catch(() =>
      this.#close(new Interruption('the token has changed', { code: 'ECONNRESET', retryable: true })),
    );
  }

  async #open(gateway: string): Promise<void> {
    // Chromium closes a WebSocket whose server asks for an optional client certificate, unless an
    // earlier request has answered that. A request to the page's own origin has done so.
    if (new URL(gateway).origin !== origin) {
      await fetch(`${gateway}/livez`, { mode: 'no-cors', credentials: 'include', cache: 'no-store', signal: this.#end.signal });
    }
    this.#end.signal.throwIfAborted();

    const protocols = this.token === undefined ? ['quorate'] : ['quorate', `bearer.${this.token}`];
    const socket = (this.#socket = new WebSocket(`${gateway.replace(/^http/, 'ws')}/v1/ws`, protocols));
    socket.onmessage = ({ data }: MessageEvent<string>): void => this.#receive(data);
    // No `close` follows if the page's Content-Security-Policy forbids the socket.
    socket.onerror = (): void => this.#close(lost('the connection is lost'));
    socket.onclose = ({ code, reason }): void => {
      const message = reason ? `the gateway has closed the connection: ${reason}` : 'the connection is lost';
      this.#close(code === POLICY_VIOLATION ? new Refusal(message, { code: 'ECONNRESET', retryable: true }, 401) : lost(message));
    };
    await new Promise((resolve) => (socket.onopen = resolve));

    const watching = setInterval(() => this.#watch(), PING_MS / 3);
    onAbort(this.#end.signal, () => clearInterval(watching));
  }

  /** Counts its calls, so that a page that was frozen or busy does not take that for silence. */
  #watch(): void {
    this.#silentMs += PING_MS / 3;
    if (this.#silentMs >= this.silenceMs) this.#closeSilent(this.silenceMs);
    else if (this.#silentMs % PING_MS === 0) this.#send({ type: 'ping' });
  }

  async #ask(id: string, request: object): Promise<void> {
    const replied = new Promise<Message>((resolve) => this.#replies.set(id, resolve));
    this.#send({ ...request, request_id: id });

    const reply = await untilAbort(replied, this.#end.signal);
    if (reply.type === 'error') throw errorOfMessage(reply);
  }

  #send(request: object): void {
    if (!this.hasEnded) this.#socket?.send(JSON.stringify(request));
  }

  #receive(text: string): void {
    const message = JSON.parse(text) as Message;
    const { request_id: id = '', client_id: name = '' } = message;
    this.#silentMs = 0;
    this.#replies.get(id)?.(message);
    this.#replies.delete(id);

    const feed = this.#feeds.get(name);
    if (!feed || message.type === 'pong') return;
    if (message.type === 'info' && message.msg === 'caught_up') this.#resuming.delete(name);
    if (message.type === 'error') feed.fail(errorOfMessage(message));
    else if (!isNotice(message)) feed.receive(message, text.length);
    else if (message.msg === 'topic_deleted') feed.fail(deleted(message.topic));
  }

  #closeSilent(ms: number): void {
    this.wasSilent = true;
    this.mayHaveBeenSlow = this.#resuming.size > 0;
    this.#close(new QuorateError(`no data for ${ms} ms`, { code: 'ETIMEDOUT', retryable: true }));
  }

  #close(reason: unknown): void {
    if (this.hasEnded) return;

    this.#end.abort(reason);
    this.#socket?.close();
  }
}

function isNotice(message: SubscriptionMessage | Notice): message is Notice {
  return message.type === 'info' && message.msg !== 'gap' && message.msg !== 'caught_up';
}

function lost(message: string): QuorateError {
  return new QuorateError(message, { code: 'ENETWORK', retryable: true });
}

function deleted(topic: string): QuorateError {
  return fromProblem({ status: 404, code: 'QRT-040A', detail: `the topic ${topic} was deleted`, retryable: false, outcome: 'not_applied' });
}
