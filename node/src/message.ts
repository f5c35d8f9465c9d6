import { REMOVES_TRACE } from './http.js';
import { adviceFor, BYTES, check, MESSAGE_FIELDS, OBJECT, STRING, typeOf, UINT32, wholeDelayMs, wholeMs } from './options.js';
import { byteLength, concat, fromBase64, fromHex, isUint8Array, randomUUID, sha1, toBase64, toBinary, toHex, toText } from './platform.js';
import type { Bytes, RecordHeaders } from './records.js';

/**
 * Has a `value`, which is null for a tombstone, or `json`, which also sets the header
 * `content-type`.
 */
export type Message = ({ value: Bytes | null; json?: never } | { json: unknown; value?: never }) & {
  key?: Bytes | null;
  /** An object, or pairs of a name and a value, as in a `Map` or `Headers`. */
  headers?: RecordHeaders | Iterable<readonly [string, Bytes | null]> | null;
  /**
   * A UUID. A partition stores a message once within its deduplication window. Default, also for
   * null: a random one.
   */
  id?: string | null;
  partition?: number | null;
  /** The message expires after this time. */
  ttlMs?: number | null;
  /** Work queues deliver the message after this time: less than `ttlMs`, and at most fifty years. */
  delayMs?: number | null;
};

/** A message as the gateway takes it. The caller can no longer change it. */
export interface Encoded {
  id: string;
  json: string;
}

interface WireMessage {
  id: string;
  value?: string | null;
  value_base64?: string;
  key?: string;
  key_base64?: string;
  headers?: WireHeaders;
  partition?: number;
  ttl_ms?: number;
  delay_ms?: number;
  expect_end?: number;
}
type WireHeader = string | { base64: string } | null;
export type WireHeaders = Record<string, WireHeader[]>;

/** The namespace of RFC 9562 for object identifiers. */
const ID_NAMESPACE = fromHex('6ba7b8129dad11d180b400c04fd430c8');
/** Characters of a text that fits into a request in any form, and so is not measured. */
const SHORT_TEXT_MAX = 16_384;
const UUID = /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i;

/**
 * The id of a name, such as an order number. It is a UUIDv5, and the same in every Quorate client.
 * The text of a UUID stays that UUID.
 */
export function messageId(name: Bytes): string {
  check('the name of an id', name, BYTES);
  const bytes = toBinary(name);
  const text = toText(bytes);
  if (UUID.test(text)) return text.toLowerCase();

  const hash = sha1(concat([ID_NAMESPACE, bytes])).subarray(0, 16);
  hash[6] = ((hash[6] as number) & 0x0f) | 0x50;
  hash[8] = ((hash[8] as number) & 0x3f) | 0x80;
  return toHex(hash).replace(/(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-');
}

const EMPTY_NAME_ID = messageId('');

/** Starts the span of a message, and adds its context to the headers. */
export type Trace = (id: string, headers: WireHeaders) => void;

export function encode(message: Message, expectEnd?: number, trace?: Trace): Encoded {
  check('a message', message, OBJECT);
  for (const name of Object.keys(message)) {
    if (MESSAGE_FIELDS.has(name)) continue;
    const advice = adviceFor(name) ?? `remove \`${name}\``;
    throw new TypeError(`a message must have no other fields than ${[...MESSAGE_FIELDS].join(', ')}; ${advice}`);
  }
  const { key, headers, partition, ttlMs, delayMs } = message;
  const wire: WireMessage = { id: message.id ?? randomUUID() };
  check('`id`', wire.id, STRING);
  if (wire.id === EMPTY_NAME_ID) {
    throw new TypeError('`id` is that of the empty name, so all such messages would be duplicates; pass messageId a name, or leave out `id`');
  }
  const text = message.json === undefined ? undefined : toJson(message.json);
  if ((message.value === undefined) === (text === undefined)) {
    throw new TypeError('a message needs either `value` or `json`; `value: null` is a tombstone');
  }
  const value = toWire('value', text ?? message.value);
  if (typeof value === 'string' || value === null) wire.value = value;
  else wire.value_base64 = value.base64;
  const wireKey = toWire('key', key ?? null);
  if (typeof wireKey === 'string') wire.key = wireKey;
  else if (wireKey) wire.key_base64 = wireKey.base64;
  if (headers !== undefined && headers !== null) wire.headers = toWireHeaders(headers);
  if (text !== undefined && !Object.keys(wire.headers ?? {}).some((name) => name.toLowerCase() === 'content-type')) {
    (wire.headers ??= {})['content-type'] = ['application/json'];
  }
  if (ttlMs !== undefined && ttlMs !== null) wire.ttl_ms = wholeMs('ttlMs', ttlMs);
  if (delayMs !== undefined && delayMs !== null) wire.delay_ms = wholeDelayMs(delayMs);
  if ((wire.ttl_ms ?? Infinity) <= (wire.delay_ms ?? -1)) throw new RangeError('the message would expire before it is due; set `ttlMs` above `delayMs`');
  if (partition !== undefined && partition !== null) check('`partition`', (wire.partition = partition), UINT32);
  if (expectEnd !== undefined) wire.expect_end = expectEnd;
  trace?.(wire.id, (wire.headers ??= {}));
  // A header without values is not stored, but keeps the gateway from copying that of the request.
  if (!REMOVES_TRACE) wire.headers = { traceparent: [], ...wire.headers };
  return { id: wire.id, json: JSON.stringify(wire) };
}

/** The partition that the gateway gives a message, in a topic with so many. */
export function partitionOf({ json }: Encoded, partitions: number): number {
  const { id, key, key_base64, partition } = JSON.parse(json) as WireMessage;
  if (partition !== undefined) return partition;
  const bytes = key_base64 === undefined ? key : fromBase64(key_base64);
  // CRC-32C, and then the finalizer of MurmurHash3.
  let hash = -1;
  for (const byte of toBinary(bytes ?? fromHex(id.replaceAll('-', '')))) {
    hash ^= byte;
    for (let bit = 0; bit < 8; bit++) hash = (hash >>> 1) ^ (hash & 1 ? 0x82f63b78 : 0);
  }
  hash = ~hash;
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return ((hash ^ (hash >>> 16)) >>> 0) % partitions;
}

function toJson(value: unknown): string | undefined {
  const text = JSON.stringify(value) as string | undefined;
  if (text !== '{}' || OBJECT.has(value)) return text;
  throw new TypeError(`\`json\` is a ${typeOf(value)}, which would be stored as {}; pass a plain object or an array`);
}

function toWire(name: string, bytes: unknown): WireHeader {
  if (bytes === null) return null;
  if (isUint8Array(bytes)) return { base64: toBase64(bytes) };
  if (typeof bytes !== 'string') throw new TypeError(`${name} must be a string, a Uint8Array or null, not ${typeOf(bytes)}`);
  if (bytes.isWellFormed()) return isShorterAsBase64(bytes) ? toWire(name, toBinary(bytes)) : bytes;
  throw new TypeError(`${name} has half of a surrogate pair, as after a cut inside an emoji; repair it with toWellFormed()`);
}

/** JSON takes up to six bytes for a character, so a text could exceed the limit of a request. */
function isShorterAsBase64(text: string): boolean {
  return text.length > SHORT_TEXT_MAX && byteLength(JSON.stringify(text)) > (byteLength(text) * 4) / 3;
}

function toWireHeaders(headers: object): WireHeaders {
  const isIterable = typeof headers === 'object' && Symbol.iterator in headers;
  if (!isIterable) check('`headers`', headers, OBJECT);
  // Without a prototype, any name is an ordinary one.
  const wire = Object.create(null) as WireHeaders;
  for (const pair of isIterable ? (headers as Iterable<unknown>) : Object.entries(headers)) {
    if (!Array.isArray(pair) || pair.length !== 2) throw new TypeError('`headers` must be an object, or pairs of a name and a value');
    const [name, values] = pair as [string, unknown];
    check('the name of a header', name, STRING);
    toWire('the name of a header', name);
    for (const value of [values].flat()) (wire[name] ??= []).push(toWire(`the header ${name}`, value));
  }
  return wire;
}
