import { typeOf } from './options.js';
import { inspect } from './platform.js';

/** Whether a request that failed has taken effect. */
export type Outcome = 'not_applied' | 'applied' | 'unknown';

type Details = Pick<QuorateError, 'code'> & Partial<Omit<QuorateError, 'name' | 'message' | 'stack'>>;

/** A request has failed, or a subscription or member cannot continue. */
export class QuorateError extends Error {
  override name = 'QuorateError';
  /**
   * A code that `quorate explain` describes, such as `QRT-040A`, or one of Node, such as
   * `ECONNREFUSED`.
   */
  readonly code: string;
  /** Whether the same call may succeed later. */
  readonly retryable: boolean;
  readonly outcome: Outcome;
  /** The wait that the gateway has asked for, or 0. */
  readonly retryAfterMs: number;

  constructor(message: string, details: Details) {
    super(message, details.cause === undefined ? {} : { cause: details.cause });
    this.code = details.code;
    this.retryable = details.retryable ?? false;
    this.outcome = details.outcome ?? 'not_applied';
    this.retryAfterMs = details.retryAfterMs ?? 0;
  }
}

/** Repeating the request at this gateway does not help, but another gateway may serve it. */
export class UnusableGateway extends QuorateError {}

/** The client has ended a connection itself, which says nothing about the gateway. */
export class Interruption extends QuorateError {}

/** A gateway has answered with an error, or a proxy has refused the size of a request. */
export class Refusal extends QuorateError {
  constructor(
    message: string,
    details: Details,
    readonly status: number,
  ) {
    super(message, details);
  }
}

/** Silence, and what a client sees when the gateway ends a slow TLS handshake. */
const BUSY_LINK_CODES = ['ETIMEDOUT', 'ECONNRESET', 'EPIPE'];

/** The failed attempts of one call: the last one at each gateway. */
export class Failures {
  readonly #byGateway = new Map<string, QuorateError>();
  #last: QuorateError | undefined;
  #mayBeApplied = false;

  /** `what` is the beginning of the error's message. */
  constructor(readonly what: string) {}

  of(gateway: string): QuorateError | undefined {
    return this.#byGateway.get(gateway);
  }

  /** An attempt that the deadline has cut short says less than the one before it. */
  add(gateway: string, error: QuorateError, isCutShort: boolean): void {
    this.#mayBeApplied ||= error.outcome === 'unknown';
    this.#last = (isCutShort ? this.of(gateway) : undefined) ?? error;
    this.#byGateway.set(gateway, this.#last);
  }

  final(): QuorateError {
    return this.#error('failed', false);
  }

  timeout(ms: number): QuorateError {
    const mayBeBusy = BUSY_LINK_CODES.includes(this.#last?.code ?? '');
    return this.#error(`failed for ${ms} ms`, true, mayBeBusy ? '; if the link is busy, share one client or raise timeoutMs' : '');
  }

  #error(how: string, retryable: boolean, help = ''): QuorateError {
    const causes = [...this.#byGateway].map(([gateway, { message }]) => `${gateway}: ${message}`).join('; ');
    const cause = this.#last;
    return new QuorateError(`${this.what} ${how}: ${causes || 'it has waited for earlier calls; make fewer at a time, or raise timeoutMs'}${help}`, {
      code: cause?.code ?? 'ETIMEDOUT',
      retryable,
      retryAfterMs: cause?.retryAfterMs,
      outcome: this.#mayBeApplied ? 'unknown' : cause?.outcome,
      cause,
    });
  }
}

/** An error as the gateway writes it. */
export interface Problem {
  status: number;
  code: string;
  detail: string;
  retryable: boolean;
  /** Missing if a proxy has written the error. */
  outcome?: Outcome;
  retry_after_ms?: number | null;
}

/** The field that a gateway has refused a request for, because it does not know it. */
function unknownFieldIn(detail: string): string | undefined {
  return /unknown field `(\w+)`/.exec(detail)?.[1];
}

export function fromProblem({ status, code, detail, retryable, outcome = 'unknown', retry_after_ms }: Problem): QuorateError {
  const field = status === 400 ? unknownFieldIn(detail) : undefined;
  if (field) return new UnusableGateway(`the gateway lacks \`${field}\`, so it is older than this client; upgrade the brokers`, { code, outcome });

  // These also stand for the end of one gateway, which the others survive.
  retryable ||= status === 503 || status === 504;
  return new Refusal(`${detail} (${code})`, { code, outcome, retryable, retryAfterMs: retry_after_ms ?? 0 }, status);
}

/** Under Jest, the errors of Node are not `instanceof Error`. */
export function isError(thrown: unknown): thrown is Error {
  return thrown instanceof Error || ['Error', 'DOMException'].includes(typeOf(thrown));
}

export function textOf(thrown: unknown): string {
  return isError(thrown) ? String(thrown) : inspect(thrown);
}

/** Causes may form a cycle. */
const CAUSES_MAX = 8;

/** Appends the causes of an error to its text, except those that the text has already. */
export function withCauses(text: string, thrown: unknown): string {
  for (let depth = 0; depth < CAUSES_MAX && isError(thrown) && thrown.cause !== undefined; depth++) {
    thrown = thrown.cause;
    // Another object may be a request with its credentials, and the text is stored.
    const cause = isError(thrown) ? thrown.message : thrown;
    if (typeof cause === 'string' && !text.includes(cause)) text += `: ${cause}`;
  }
  return text;
}

/** The error for a connection that has failed. Rethrows a mistake in the arguments of a request. */
export function fromConnection(cause: unknown, outcome: Outcome): QuorateError {
  if (cause instanceof QuorateError) return cause;
  if (!isError(cause) || cause.name === 'TypeError') throw cause;
  const { code = 'EPROTO' } = cause as { code?: string };
  // A host with several addresses has an error for each, and no message.
  const message = (cause.name === 'AggregateError' ? (cause as AggregateError).errors.join(', ') : cause.message).trim();
  if (/CERT|^UNABLE_TO_/.test(code)) {
    const isOfTime = code === 'CERT_NOT_YET_VALID' || code === 'CERT_HAS_EXPIRED';
    const help = isOfTime ? 'check the clock of this machine' : "pass the cluster's CA as `ca`, and use a host name of the gateway's certificate";
    return new UnusableGateway(`TLS: ${message}; ${help}`, { code, outcome, cause });
  }
  return new QuorateError(message, { code, outcome, cause, retryable: true });
}
