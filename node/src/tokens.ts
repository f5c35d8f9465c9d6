import { untilAbort } from './aborts.js';
import { QuorateError, textOf } from './errors.js';
import { fromBase64, setBackgroundTimeout, toText } from './platform.js';

export interface TokenOptions {
  /**
   * From `quorate gateway token`, or a JWT. A function is called again before its token expires,
   * and when a gateway refuses it. If it throws an error whose `retryable` is false, as after a
   * logout, the calls that need a token fail at once.
   */
  token?: string | (() => string | Promise<string>);
}

export type WarnWithCause = (message: string, cause: unknown) => void;

/** The least and the most time for which a token is used without asking its source again. */
const [KEPT_MIN_MS, KEPT_MAX_MS] = [1_000, 60_000];

/** Keeps a token current. */
export class Tokens {
  #source: (() => string | Promise<string>) | undefined;
  #token: string | undefined;
  /** Times of `Date.now`, as the expiry of a JWT is one. */
  #staleAt = 0;
  #usableUntil = 0;
  #loading: Promise<void> | undefined;

  constructor(
    private readonly loadMs: number,
    private readonly warn: WarnWithCause,
  ) {}

  /** Sets the present token, or the source of later ones. */
  protected use(token: TokenOptions['token']): void {
    if (typeof token === 'function') this.#source = token;
    else if (token !== undefined) this.#keep(token);
  }

  /** Whether there may be another token later. */
  get isRenewable(): boolean {
    return this.#source !== undefined;
  }

  /** Waits for the source only if the last token is of no use. */
  async token(): Promise<string | undefined> {
    const now = Date.now();
    if (!this.#source || now < this.#staleAt) return this.#token;
    this.#loading ??= this.#load(this.#source).finally(() => (this.#loading = undefined));
    if (now >= this.#usableUntil) await this.#loading;
    return this.#token;
  }

  /** A gateway has refused a token, so the next request asks the source first. */
  refuse(token: string | undefined): void {
    if (token === this.#token) this.#staleAt = this.#usableUntil = 0;
  }

  async #load(source: () => string | Promise<string>): Promise<void> {
    const limit = new AbortController();
    const timer = setBackgroundTimeout(() => limit.abort(new Error(`no answer within ${this.loadMs} ms`)), this.loadMs);
    // Nobody waits for a token that replaces a usable one.
    const isAwaited = Date.now() >= this.#usableUntil;
    try {
      const text: unknown = await untilAbort(Promise.resolve().then(source), limit.signal);
      // A gateway would refuse it, which is final. The source may work again soon.
      if (typeof text === 'string' && /^\s*\{.*\}\s*$/s.test(text)) throw new TypeError('the source has returned JSON, such as the body of an error');
      this.#keep(text);
    } catch (cause) {
      const message = `could not get a token: ${textOf(cause)}`;
      const retryable = (cause as { retryable?: unknown } | null | undefined)?.retryable !== false;
      if (!retryable) this.refuse(this.#token);
      if (isAwaited) throw new QuorateError(message, { code: 'ETOKEN', retryable, cause });
      if (!retryable) return;

      this.#staleAt = Date.now() + KEPT_MIN_MS;
      this.warn(`${message}; will retry`, cause);
    } finally {
      clearTimeout(timer);
    }
  }

  #keep(text: unknown): void {
    const token = typeof text === 'string' ? text.trim() : '';
    if (!/^[!-~]+$/.test(token)) throw new TypeError('the token must be one word, as `quorate gateway token` prints it');
    this.#token = token;
    this.#usableUntil = expiryOf(token);
    // A source may return the same token until shortly before its end, so it is asked ever sooner.
    const half = (this.#usableUntil - Date.now()) / 2;
    this.#staleAt = Date.now() + Math.min(Math.max(half, KEPT_MIN_MS), KEPT_MAX_MS);
  }
}

/** When a JWT expires, as a time of `Date.now`. Other tokens do not say it. */
export function expiryOf(token = ''): number {
  const claims = toText(fromBase64(token.split('.')[1] ?? ''));
  return Number(/"exp"\s*:\s*(\d+)/.exec(claims)?.[1] ?? Infinity) * 1000;
}
