// Checks arguments, because JavaScript has no compiler that would notice `start` instead of `from`.

import { isDate, isUint8Array } from './platform.js';

/** Options or settings, of which each may be null, which counts as not set. */
export type OrNull<Options> = { [Name in keyof Options]: Options[Name] | null | undefined };

interface Kind {
  name: string;
  has(value: unknown): boolean;
}

/** Unlike `instanceof`, this also knows the objects of another context, as under Jest. */
export function typeOf(value: unknown): string {
  return Object.prototype.toString.call(value).slice(8, -1);
}

const of = (type: string): Kind => ({ name: `a ${type}`, has: (value) => typeof value === type });
const either = (one: Kind, other: Kind): Kind => ({
  name: `${one.name} or ${other.name}`,
  has: (value) => one.has(value) || other.has(value),
});
const listOf = (item: Kind, name: string): Kind => ({
  name: `an array of ${name}`,
  has: (value) => Array.isArray(value) && value.every((each) => item.has(each)),
});

export const STRING = of('string');
export const STRINGS = listOf(STRING, 'strings');
export const NUMBER = of('number');
export const OBJECT: Kind = { name: 'a plain object', has: (value) => typeOf(value) === 'Object' };
export const BYTES = either(STRING, { name: 'a Uint8Array', has: isUint8Array });
export const UINT32: Kind = {
  name: 'a whole number from 0',
  has: (value) => typeof value === 'number' && value >>> 0 === value,
};
const FUNCTION = of('function');
const URL_OBJECT: Kind = { name: 'a URL', has: (value) => typeOf(value) === 'URL' };
const OFFSET: Kind = { name: 'a whole number from 0', has: (value) => Number.isSafeInteger(value) && (value as number) >= 0 };
const ack: Kind = { name: 'quorum, leader or none', has: (value) => ['quorum', 'leader', 'none'].includes(value as string) };
const signal: Kind = { name: 'an AbortSignal', has: (value) => typeof (value as AbortSignal).throwIfAborted === 'function' };

const OPTIONS = {
  'new Client': {
    gateways: listOf(either(STRING, URL_OBJECT), 'URLs'),
    token: either(STRING, FUNCTION),
    tokenFile: either(STRING, URL_OBJECT),
    ca: either(BYTES, listOf(BYTES, 'these')),
    cert: either(BYTES, listOf(BYTES, 'these')),
    key: either(BYTES, listOf(BYTES, 'these')),
    timeoutMs: NUMBER,
    onWarning: FUNCTION,
  },
  publish: { ack, signal },
  publishAtomic: { ack, expectEnd: OFFSET, signal },
  subscribe: {
    from: either(STRING, { name: 'a Date', has: isDate }),
    after: STRING,
    partition: UINT32,
    onGap: FUNCTION,
    onConnect: FUNCTION,
    onDisconnect: FUNCTION,
    onCaughtUp: FUNCTION,
    signal,
  },
  run: { parallel: NUMBER, name: STRING, settings: OBJECT, onConnect: FUNCTION, signal },
  runBatches: { max: NUMBER, waitMs: NUMBER, name: STRING, settings: OBJECT, onConnect: FUNCTION, signal },
  resetGroup: { topic: STRING, partition: UINT32, dryRun: of('boolean'), signal },
  'this call': { signal },
} satisfies Record<string, Record<string, Kind>>;

export type Place = keyof typeof OPTIONS;

export const MESSAGE_FIELDS = new Set(['value', 'json', 'key', 'headers', 'id', 'partition', 'ttlMs', 'delayMs']);

/** Where each name belongs. */
const PLACES: [string, string[]][] = [
  ['the message', [...MESSAGE_FIELDS]],
  ['the `settings` of run', ['order', 'from', 'retry_attempts_max', 'retry_backoff_ms', 'dead_letter', 'release', 'priority', 'handle_timeout_ms']],
  ...(['new Client', 'publish', 'publishAtomic', 'subscribe', 'run'] as const).map((place): [string, string[]] => [
    `the options of ${place}`,
    Object.keys(OPTIONS[place]),
  ]),
];

/** What Quorate's other clients, and those of other brokers, call the same thing. */
const OTHER_NAMES: Record<string, string[]> = {
  from: ['start', 'fromBeginning', 'offset', 'deliverPolicy'],
  after: ['position', 'cursor', 'lastEventId'],
  partition: ['partitions'],
  id: ['jobId', 'messageId', 'msgId', 'idempotencyKey'],
  value: ['payload', 'body', 'data'],
  delayMs: ['delay', 'deliverAt'],
  ttlMs: ['ttl', 'expiresAt', 'expiration'],
  handle_timeout_ms: ['handleTimeout', 'lockDuration', 'ackWait'],
  ack: ['acks'],
  signal: ['abortSignal'],
  parallel: ['concurrency', 'inFlightMax', 'prefetch', 'max', 'partitionsConsumedConcurrently'],
  retry_attempts_max: ['attempts'],
  retry_backoff_ms: ['backoff'],
  gateways: ['gateway', 'servers', 'brokers', 'url', 'urls'],
  timeoutMs: ['timeout', 'requestTimeoutMs', 'connectTimeoutMs'],
  ca: ['caFile', 'caPem'],
  cert: ['certFile', 'certPem'],
  key: ['keyFile', 'keyPem'],
};

/** Names whose meaning depends on the call. */
const ADVICE_AT: Partial<Record<Place, Record<string, string>>> = {
  runBatches: { parallel: 'one batch runs at a time; use `max` for its size', batchSize: 'use `max`' },
};

/** Options of other clients. A program that names one relies on something that does not happen. */
const MISSING = [
  ...['until', 'onlyKey', 'onlyHeader', 'orderedWithinMs', 'expectNewest', 'timestamp', 'context'],
  ...['group', 'groupId', 'member', 'commit', 'autoCommit', 'sessionTimeoutMs', 'onAssigned', 'onRevoked'],
];

/** A condition that is ignored would store what it was meant to prevent. */
const isCondition = (name: string): boolean => /^expect/i.test(name);

/** What to write instead of a name that is wrong where it stands, if that is known. */
export function adviceFor(name: string): string | undefined {
  const plain = (word: string): string => word.replaceAll('_', '').toLowerCase();
  const isSame = (other: string): boolean => plain(other) === plain(name);
  if (isSame('atomic')) return 'call `publishAtomic` for an atomic batch';
  if (MISSING.some(isSame)) return 'the Node package has no such option';
  const right =
    PLACES.flatMap(([, names]) => names).find(isSame) ?? Object.keys(OTHER_NAMES).find((own) => OTHER_NAMES[own]?.some(isSame));
  if (right === undefined) return isCondition(name) ? adviceFor('expectEnd') : undefined;
  const places = PLACES.flatMap(([place, names]) => (names.includes(right) ? [place] : []));
  return `use \`${right}\` in ${places.join(', or in ')}`;
}

/** The error has only the type of the value, which may be a secret. */
export function check(name: string, value: unknown, kind: Kind): void {
  if (kind.has(value)) return;
  throw new TypeError(`${name} must be ${kind.name}, not ${typeof value === 'number' ? value : typeOf(value)}`);
}

/** The options that are set; null is the same as undefined. Unknown ones go to `onUnknown`. */
export function checkOptions<Options extends object>(
  place: Place,
  given: OrNull<Options> | null | undefined,
  onUnknown: (warning: string) => void,
): Options {
  const checked: Record<string, unknown> = {};
  if (given === undefined || given === null) return checked as Options;
  check(`the options of ${place}`, given, OBJECT);
  const [kinds, values]: [Record<string, Kind>, Record<string, unknown>] = [OPTIONS[place], given];
  for (const name in values) {
    // In `expectNewest: record?.offset`, a missing value is a condition too.
    const isSet = (values[name] ?? undefined) !== undefined || isCondition(name);
    if (Object.hasOwn(kinds, name) || !isSet) continue;
    const advice = ADVICE_AT[place]?.[name] ?? adviceFor(name);
    if (advice) throw new TypeError(`\`${name}\` is no option of ${place}; ${advice}`);
    onUnknown(`\`${name}\` is no option of ${place}, and is ignored; the options are ${Object.keys(kinds).join(', ')}`);
  }
  for (const [name, kind] of Object.entries(kinds)) {
    const value = values[name] ?? undefined;
    if (value !== undefined) check(`\`${name}\``, (checked[name] = value), kind);
  }
  return checked as Options;
}

/** The gateway refuses a setting that is null. */
export function withoutNulls(settings: object): object {
  return Object.fromEntries(Object.entries(settings).filter(([, value]) => value !== null && value !== undefined));
}

/** 100 years, the gateway's limit for a time to live. */
const DURATION_MAX_MS = 100 * 365 * 86_400_000;

/** JSON would turn NaN into null, which stands for the default. */
export function wholeMs(name: string, ms: number): number {
  check(`\`${name}\``, ms, NUMBER);
  if (ms >= 0 && ms <= DURATION_MAX_MS) return Math.ceil(ms);
  throw new RangeError(`${name} is ${ms}; it must be from 0 to ${DURATION_MAX_MS}`);
}

/** Fifty years. A Unix time that is mistaken for a delay gives more. */
const DELAY_MAX_MS = DURATION_MAX_MS / 2;

export function wholeDelayMs(ms: number): number {
  const whole = wholeMs('delayMs', ms);
  if (whole <= DELAY_MAX_MS) return whole;
  throw new RangeError(`delayMs is ${ms}, which is more than fifty years; if it is a Unix time, subtract Date.now()`);
}

/** The path of a topic or group. */
export function pathOf(kind: 'topic' | 'group', name: string): string {
  check(`the name of a ${kind}`, name, STRING);
  if (name === '') throw new TypeError(`the name of a ${kind} is empty`);
  return `/v1/${kind}s/${encodeURIComponent(name)}`;
}
