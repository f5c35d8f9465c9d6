// What a gateway sends on a WebSocket.

import { fromProblem, type Outcome, type QuorateError } from './errors.js';
import type { WireRecord } from './records.js';

/** A record, as it comes with `raw`. */
export type RecordEvent = Omit<WireRecord, 'id' | 'timestamp'> & {
  type: 'event';
  ts: string;
  message: { id: string | null; payload?: string | null; payload_base64?: string };
};

export type ErrorMessage = { type: 'error'; error: { code: string; message: string }; qrt: string; retryable: boolean; outcome: Outcome };

export function wireOf(event: RecordEvent): WireRecord {
  const { topic, partition, offset, key, key_base64, headers, publisher, tombstone_at_expiry, ts, message } = event;
  const { id, payload: value, payload_base64: value_base64 } = message;
  return { topic, partition, offset, key, key_base64, headers, publisher, tombstone_at_expiry, id, timestamp: ts, value, value_base64 };
}

export function errorOfMessage({ error, qrt: code, retryable, outcome }: ErrorMessage): QuorateError {
  const status = ['UNAVAILABLE', 'TIMEOUT'].includes(error.code) ? 503 : 400;
  return fromProblem({ status, code, detail: error.message, retryable, outcome });
}
