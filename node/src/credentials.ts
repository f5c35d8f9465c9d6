import { readFileSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { createSecureContext, type SecureContext } from 'node:tls';
import { untilAbort } from './aborts.js';
import { QuorateError, textOf } from './errors.js';

type Pem = string | Buffer | (string | Buffer)[];

export interface CredentialOptions {
  /**
   * From `quorate gateway token`, or a JWT. A function is called again before its token expires,
   * and when a gateway refuses it.
   */
  token?: string | (() => string | Promise<string>);
  /**
   * A file with the token, which is read again like a function. Default without `token` and
   * `cert`: `QUORATE_GATEWAY_TOKEN_FILE`.
   */
  tokenFile?: string | URL;
  /**
   * The cluster's CA as PEM. Default: `QUORATE_CLIENT__CA_PEM`, the file that
   * `QUORATE_CLIENT__CA_FILE` names, or else the CAs of Node.
   */
  ca?: Pem;
  /** A client certificate and its key as PEM, instead of a token. */
  cert?: Pem;
  key?: Pem;
}

/** The least and the most time for which a token is used without asking its source again. */
const [KEPT_MIN_MS, KEPT_MAX_MS] = [1_000, 60_000];

/** What a client presents, and whom it trusts. Keeps the token current. */
export class Credentials {
  readonly secureContext: SecureContext;
  readonly #source: (() => string | Promise<string>) | undefined;
  #token: string | undefined;
  /** Times of `Date.now`, as the expiry of a JWT is one. */
  #staleAt = 0;
  #usableUntil = 0;
  #loading: Promise<void> | undefined;

  constructor(
    options: CredentialOptions,
    private readonly loadMs: number,
    private readonly warn: (message: string, cause: unknown) => void,
  ) {
    const { token, tokenFile, ca = pemOf('CA') } = options;
    if (token !== undefined && tokenFile !== undefined) throw new TypeError('pass `token` or `tokenFile`, not both');
    const file = tokenFile ?? (token === undefined && !options.cert ? process.env.QUORATE_GATEWAY_TOKEN_FILE : undefined);
    const hasToken = token !== undefined || Boolean(file);
    const { cert, key } = hasToken || options.cert ? options : { cert: pemOf('CERT'), key: pemOf('KEY') };
    if (!hasToken && !(cert && key)) {
      throw new TypeError('no credentials: pass `token`, `tokenFile`, or `cert` and `key`, or set QUORATE_GATEWAY_TOKEN_FILE');
    }
    for (const [name, pem = []] of Object.entries({ ca, cert, key })) {
      if ([pem].flat().every((each) => Buffer.from(each).includes('-----BEGIN'))) continue;
      throw new TypeError(`\`${name}\` must be the content of a PEM file, not its path`);
    }
    this.secureContext = createSecureContext({ ca, cert, key });
    if (typeof token === 'function') this.#source = token;
    else if (token !== undefined) this.#keep(token);
    else if (file) {
      const origin = tokenFile ? '`tokenFile`' : 'QUORATE_GATEWAY_TOKEN_FILE';
      this.#keep(read(file, origin));
      this.#source = () => readFile(file, 'utf8').catch((error: unknown) => Promise.reject(unreadable(origin, error)));
    }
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
    const timer = setTimeout(() => limit.abort(new Error(`no answer within ${this.loadMs} ms`)), this.loadMs).unref();
    // Nobody waits for a token that replaces a usable one.
    const isAwaited = Date.now() >= this.#usableUntil;
    try {
      this.#keep(await untilAbort(Promise.resolve().then(source), limit.signal));
    } catch (cause) {
      const message = `could not get a token: ${textOf(cause)}`;
      if (isAwaited) throw new QuorateError(message, { code: 'ETOKEN', retryable: true, cause });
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
  const claims = Buffer.from(token.split('.')[1] ?? '', 'base64url').toString();
  return Number(/"exp"\s*:\s*(\d+)/.exec(claims)?.[1] ?? Infinity) * 1000;
}

function pemOf(part: 'CA' | 'CERT' | 'KEY'): string | undefined {
  const [text, variable] = [process.env[`QUORATE_CLIENT__${part}_PEM`], `QUORATE_CLIENT__${part}_FILE`];
  if (text) return text;
  const path = process.env[variable];
  return path ? read(path, variable) : undefined;
}

function read(path: string | URL, origin: string): string {
  try {
    return readFileSync(path, 'utf8');
  } catch (error) {
    throw unreadable(origin, error);
  }
}

/** Node's error has the path, which may be the secret itself. */
function unreadable(origin: string, error: unknown): QuorateError {
  const { code = 'EIO' } = error as NodeJS.ErrnoException;
  return new QuorateError(`cannot read the file that ${origin} names: ${code}`, { code });
}
