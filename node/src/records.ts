import { type Binary, fromBase64, toBinary, toText } from './platform.js';

/** A string stands for its UTF-8. */
export type Bytes = string | Uint8Array;

/** A header without a value is null, and the values of a repeated name are an array. */
export type RecordHeaders<Value = Bytes> = Record<string, Value | null | (Value | null)[]>;

type WireHeaders = RecordHeaders<string | { base64: string }>;

/** A record as the gateway writes it. Bytes that are not UTF-8 are in the fields with `base64`. */
export interface WireRecord {
  topic: string;
  partition: number;
  offset: number;
  timestamp: string;
  id: string | null;
  key?: string | null;
  key_base64?: string;
  value?: string | null;
  value_base64?: string;
  headers?: WireHeaders;
  publisher?: string;
  /** Otherwise it is left out once it has expired. */
  tombstone_at_expiry?: boolean;
}

/** A message that is stored in a partition. */
export class StoredRecord {
  readonly topic: string;
  readonly partition: number;
  readonly offset: number;
  /** When the leader appended it. */
  readonly timestamp: Date;
  readonly id: string | null;
  readonly key: Binary | null;
  /** Null for a tombstone. */
  readonly value: Binary | null;
  /** A value is a string if it is UTF-8. */
  readonly headers: RecordHeaders<string | Binary>;
  /** Who has published it, as the leader has verified it. Null unless the topic had `store_publisher` then. */
  readonly publisher: string | null;

  constructor(wire: WireRecord) {
    this.topic = wire.topic;
    this.partition = wire.partition;
    this.offset = wire.offset;
    this.timestamp = toDate(wire.timestamp);
    this.id = wire.id;
    this.key = decode(wire.key, wire.key_base64);
    this.value = decode(wire.value, wire.value_base64);
    this.headers = decodeHeaders(wire.headers ?? {});
    this.publisher = wire.publisher ?? null;
  }

  /** The value as UTF-8. Empty for a tombstone. */
  text(): string {
    return this.value ? toText(this.value) : '';
  }

  /** Parses the value, whatever its content type is. Null for a tombstone. */
  json(): unknown {
    return this.value && JSON.parse(this.text());
  }
}

function decode(text: string | null | undefined, base64: string | undefined): Binary | null {
  if (base64 !== undefined) return fromBase64(base64);
  return typeof text === 'string' ? toBinary(text) : null;
}

function decodeHeaders(wire: WireHeaders): RecordHeaders<string | Binary> {
  const one = (value: string | { base64: string } | null): string | Binary | null =>
    value === null || typeof value === 'string' ? value : fromBase64(value.base64);
  // The object comes from `JSON.parse`, so nothing else has it.
  const headers: Record<string, unknown> = wire;
  for (const name in wire) {
    const value = wire[name] ?? null;
    if (typeof value !== 'string') headers[name] = Array.isArray(value) ? value.map(one) : one(value);
  }
  return headers as RecordHeaders<string | Binary>;
}

let last = { text: '', ms: NaN };

/** Parses a time once for all records of its batch. */
export function toDate(text: string): Date {
  if (text !== last.text) last = { text, ms: Date.parse(text) };
  return new Date(last.ms);
}
