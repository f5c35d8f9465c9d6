import { onAbort, untilAbort } from './aborts.js';
import { type CredentialOptions, Credentials } from './credentials.js';
import { Failures, fromConnection, Interruption, QuorateError, Refusal, textOf, UnusableGateway } from './errors.js';
import { Connections, type Reply } from './http.js';
import { LoopTimer } from './loop-timer.js';
import { checkOptions, type OrNull, type Place } from './options.js';
import { allowListeners, defaultGateways, emitWarning, NO_GATEWAY, PLAIN_HTTP_HOSTS, printWarning, setRealTimeout } from './platform.js';
import { readJson, type Request } from './requests.js';
import { expiryOf } from './tokens.js';
import { Turns } from './turns.js';

export interface ClientOptions extends CredentialOptions {
  /**
   * Such as `https://host1:4750` or `https://example.org/quorate`, in the order in which they are
   * tried. Default in Node: `QUORATE_GATEWAY_URL`, split at commas.
   */
  gateways?: string[];
  /**
   * For a call or a first connection, with its retries. An attempt may make no progress for a third
   * of it. Default: 30,000, counted from the last progress.
   */
  timeoutMs?: number;
  /**
   * Gets the failures after which a subscription or member continues, and unknown options. Default:
   * `process.emitWarning`, or `console.warn` in a page.
   */
  onWarning?: (warning: Error) => void;
}

/** What is tried, as the beginning of error messages, and what ends the attempts. */
export interface Call {
  what: string;
  signal: AbortSignal | undefined;
  /** No timeout: a subscription or member that has connected once outlasts an outage. */
  endless?: boolean;
  /** No timeout either: the caller has its own, and explains it with what is collected here. */
  failures?: Failures;
  /** Each attempt waits for one of these before its time begins. */
  turns?: Turns;
}

export type Send = (request: Request) => Promise<Reply>;
/** `limit.signal` is aborted if the attempt takes too long. `limit.timeoutMs` is that of the client. */
export type Attempt<T> = (send: Send, gateway: string, token: string | undefined, limit: { signal: AbortSignal; timeoutMs: number }) => Promise<T>;

const PAUSE_MIN_MS = 50;
const PAUSE_MAX_MS = 2_000;
/** The longest time that `setTimeout` accepts. */
const TIMEOUT_MAX_MS = 2 ** 31 - 1;

/** Sends requests to one gateway, and moves to the next one when that fails. */
export class Gateways {
  readonly timeoutMs: number;
  /** Whether the program has set `timeoutMs`. Then progress does not extend a call. */
  readonly hasDeadline: boolean;
  readonly credentials: Credentials;
  /** That of the first gateway, by which telemetry names the cluster. */
  readonly host: string;
  readonly #onWarning: (warning: Error) => unknown;
  readonly #warned = new Set<string>();
  /** The first one is in use. */
  readonly #urls: [string, ...string[]];
  readonly #connections: Connections;
  readonly #turns = new Turns();

  constructor(given: OrNull<ClientOptions> | undefined) {
    const unknown: string[] = [];
    const options = checkOptions<ClientOptions>('new Client', given, (warning) => unknown.push(warning));
    const [first, ...others] = options.gateways ?? defaultGateways();
    if (first === undefined) throw new TypeError(NO_GATEWAY);
    this.#urls = [baseOf(first), ...others.map(baseOf)];
    this.host = new URL(first).hostname.replace(/^\[|\]$/g, '');
    const { timeoutMs = 30_000, onWarning = emitWarning } = options;
    if (!(timeoutMs >= 1 && timeoutMs <= TIMEOUT_MAX_MS)) {
      throw new RangeError(`timeoutMs is ${timeoutMs}; it must be from 1 to ${TIMEOUT_MAX_MS}`);
    }
    this.timeoutMs = timeoutMs;
    this.hasDeadline = options.timeoutMs !== undefined;
    this.#onWarning = onWarning;
    this.credentials = new Credentials(options, Math.ceil(timeoutMs / 3), (message, cause) => this.warn(message, cause));
    this.#connections = new Connections(this.credentials);
    for (const warning of unknown) this.warn(warning);
  }

  /** A failure of `onWarning` must not end what the warning is about. */
  warn(message: string, cause?: unknown): void {
    new Promise((resolve) => resolve(this.#onWarning(new Error(message, { cause })))).catch((error: unknown) =>
      emitWarning(new Error(`${message} (onWarning has failed: ${textOf(error)})`)),
    );
  }

  /** For a mistake in the program, which each of its calls repeats. */
  warnOnce(message: string): void {
    if (!this.#warned.has(message)) this.warn(message);
    this.#warned.add(message);
  }

  warnAtExit(message: string): void {
    if (this.#onWarning === emitWarning) printWarning(message);
    else this.warn(message);
  }

  /** Checks the options of a call. Warns once about each unknown one. */
  options<Options extends object>(place: Place, given: OrNull<Options> | undefined): Options {
    return checkOptions<Options>(place, given, (warning) => this.warnOnce(warning));
  }

  /** The JSON response to a request that is safe to repeat. */
  ask(what: string, request: Request, signal: AbortSignal | undefined): Promise<unknown> {
    return this.inTurn(what, signal, async (send) => readJson(await send(request)));
  }

  /** The result of requests that are safe to repeat, and go to the same gateway. */
  inTurn<T>(what: string, signal: AbortSignal | undefined, attempt: Attempt<T>): Promise<T> {
    return this.retry({ what, signal, turns: this.#turns }, attempt);
  }

  /** Repeats `attempt` until it succeeds, fails for good, or the time is over. */
  async retry<T>(call: Call, attempt: Attempt<T>): Promise<T> {
    const { what, signal, endless, turns, failures = new Failures(what) } = call;
    // The default time begins when the caller yields, because nothing is sent before that.
    if (!this.hasDeadline) await Promise.resolve();
    const deadline = endless || call.failures ? Infinity : performance.now() + this.timeoutMs;
    let hasRenewed = false;
    // Any number of calls may share a signal.
    if (signal) allowListeners(signal);
    for (let attempts = 1; ; attempts++) {
      signal?.throwIfAborted();
      const release = await turns?.take(deadline - performance.now(), signal);
      if (turns && !release) {
        signal?.throwIfAborted();
        throw failures.timeout(this.timeoutMs);
      }
      const [url] = this.#urls;
      const limitMs = Math.max(1, Math.ceil(Math.min(this.timeoutMs / 3, deadline - performance.now())));
      const tried = await this.#try(url, attempt, limitMs, this.hasDeadline ? deadline : Infinity, signal).finally(release);
      if ('result' in tried) return tried.result;
      const { error, token } = tried;
      let isFinal = !error.retryable && !(error instanceof UnusableGateway);
      if (this.#mayRenew(error)) this.credentials.refuse(token);
      if (this.#mayRenew(error) && isFinal) {
        // The source of an expired token may be late with the next one.
        isFinal = hasRenewed && expiryOf(token) > Date.now();
        hasRenewed = true;
      }
      if (endless && !isFinal && !failures.of(url)) this.warn(`${what}: ${url}: ${error.message}; will retry`, error);
      failures.add(url, error, !isFinal && performance.now() >= deadline);
      if (!isFinal) this.#avoid(url);
      // What has served a stream once is a gateway, even if a proxy says otherwise for a while.
      if (isFinal || (!endless && this.#urls.every((each) => failures.of(each) instanceof UnusableGateway))) throw failures.final();
      const pauseMs = Math.max(error.retryAfterMs, backoffMs(Math.floor(attempts / this.#urls.length)));
      if (performance.now() + pauseMs >= deadline) throw failures.timeout(this.timeoutMs);
      await pause(pauseMs, signal);
    }
  }

  /** Prepares the next connection of a stream that has ended, or throws if it cannot continue. */
  async recover({ what, signal }: Call, url: string, cause: unknown): Promise<undefined> {
    signal?.throwIfAborted();
    const error = fromConnection(cause, 'not_applied');
    // The end of a token is routine. The next connection shows whether there is another one.
    if (!this.#mayRenew(error) && !(error instanceof Interruption)) {
      const message = `${what}: ${url}: ${error.message}`;
      if (!error.retryable) throw new QuorateError(message, { code: error.code, cause: error });
      this.warn(`${message}; will connect again`, error);
      this.#avoid(url);
    }
    // A stream that fails as soon as it is open must not be opened in a tight loop.
    await pause(backoffMs(3), signal);
  }

  #mayRenew(error: QuorateError): boolean {
    return error instanceof Refusal && error.status === 401 && this.credentials.isRenewable;
  }

  async #try<T>(
    url: string,
    attempt: Attempt<T>,
    ms: number,
    deadline: number,
    signal?: AbortSignal,
  ): Promise<{ result: T } | { error: QuorateError; token: string | undefined }> {
    signal?.throwIfAborted();
    const limit = new AbortController();
    let [token, awaited]: [string | undefined, string] = [undefined, 'token'];
    const end = (): void => limit.abort(Object.assign(new Error(`no ${awaited} within ${ms} ms`), { code: 'ETIMEDOUT' }));
    let timer = new LoopTimer(end, ms);
    let isOver = false;
    const extend = (): void => {
      timer.clear();
      if (!isOver) timer = new LoopTimer(end, Math.max(1, Math.min(ms, deadline - performance.now())));
    };
    const unwatch = signal && onAbort(signal, end);
    try {
      token = await untilAbort(this.credentials.token(), limit.signal);
      awaited = 'answer';
      const authorization = token === undefined ? undefined : { authorization: `Bearer ${token}` };
      const result = await attempt((request) => {
        const onProgress = (): void => {
          extend();
          request.onProgress?.();
        };
        return this.#connections.send(url, { ...request, onProgress, headers: { ...request.headers, ...authorization } }, limit.signal);
      }, url, token, { signal: limit.signal, timeoutMs: this.timeoutMs });
      return { result };
    } catch (cause) {
      signal?.throwIfAborted();
      const reason: unknown = limit.signal.aborted && !(cause instanceof QuorateError) ? limit.signal.reason : cause;
      return { error: fromConnection(reason, awaited === 'token' ? 'not_applied' : 'unknown'), token };
    } finally {
      isOver = true;
      timer.clear();
      unwatch?.();
    }
  }

  /** Of the calls that fail together, only the first one moves on. */
  #avoid(url: string): void {
    if (this.#urls[0] === url) this.#urls.push(...this.#urls.splice(0, 1));
  }
}

/** The address of a gateway, without a slash at its end. */
function baseOf(text: string): string {
  const url = URL.canParse(text) ? new URL(text) : undefined;
  // The text is left out of the error, because it may have a secret.
  const isLocal = url?.protocol === 'http:' && PLAIN_HTTP_HOSTS.includes(url.hostname);
  if (!url || (url.protocol !== 'https:' && !isLocal) || url.href !== url.origin + url.pathname) {
    throw new TypeError('a gateway must have the form https://HOST:PORT or https://HOST:PORT/PATH, without a user or query');
  }
  return url.href.replace(/\/+$/, '');
}

function backoffMs(rounds: number): number {
  return Math.min(PAUSE_MIN_MS * 2 ** rounds, PAUSE_MAX_MS) * (1 - Math.random() / 2);
}

export async function pause(ms: number, signal?: AbortSignal): Promise<void> {
  let cancel: (() => void) | undefined;
  const elapsed = new Promise<void>((resolve) => (cancel = setRealTimeout(resolve, ms)));
  await (signal ? untilAbort(elapsed, signal) : elapsed).finally(cancel);
}
