import { readFileSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { createSecureContext, type SecureContext } from 'node:tls';
import { QuorateError } from './errors.js';
import { type TokenOptions, Tokens, type WarnWithCause } from './tokens.js';

type Pem = string | Buffer | (string | Buffer)[];

export interface CredentialOptions extends TokenOptions {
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

/** What a client presents, and whom it trusts. */
export class Credentials extends Tokens {
  readonly secureContext: SecureContext;

  constructor(options: CredentialOptions, loadMs: number, warn: WarnWithCause) {
    super(loadMs, warn);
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

    this.use(token);
    if (file) {
      const origin = tokenFile ? '`tokenFile`' : 'QUORATE_GATEWAY_TOKEN_FILE';
      this.use(read(file, origin));
      // The file may be missing while it is replaced.
      this.use(() => readFile(file, 'utf8').catch((error: unknown) => Promise.reject(unreadable(origin, error, true))));
    }
  }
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
    throw unreadable(origin, error, false);
  }
}

/** Node's error has the path, which may be the secret itself. */
function unreadable(origin: string, error: unknown, retryable: boolean): QuorateError {
  const { code = 'EIO' } = error as NodeJS.ErrnoException;
  return new QuorateError(`cannot read the file that ${origin} names: ${code}`, { code, retryable });
}
