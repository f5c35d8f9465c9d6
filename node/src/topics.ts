// The calls that ask a gateway and return its answer.

import { json } from 'node:stream/consumers';
import { Refusal, UnusableGateway } from './errors.js';
import type { Gateways, Send } from './gateways.js';
import { encode, partitionOf, toBuffer } from './message.js';
import { BYTES, check, OBJECT, pathOf, withoutNulls } from './options.js';
import { type Bytes, StoredRecord, type WireRecord } from './records.js';

export interface CallOptions {
  signal?: AbortSignal;
}

/** The settings of a topic. A size or duration may have a unit, such as `7d`. */
export interface TopicSettings {
  partitions?: number;
  replicas?: number;
  ack?: 'quorum' | 'leader' | 'none';
  storage?: string;
  flush?: string;
  retention_time_ms?: number | string;
  retention_bytes?: number | string;
  record_bytes_max?: number | string;
  segment_age_ms?: number | string;
  dedup_window_ms?: number | string;
  dedup_ids_max?: number | 'none';
}

export interface CreatedTopic {
  topic: string;
  id: string;
  partitions: number;
  replicas: number;
  /** False if the topic existed with these settings. */
  created: boolean;
}

/** What `quorate topic describe --json` prints. A number that is not known is null. */
export interface TopicDescription {
  name: string;
  id: string;
  partitions: number;
  replicas: number;
  dedup_window_ms: number;
  partition_list: {
    partition: number;
    leader: number | null;
    replicas: number[];
    in_sync: number[];
    start_offset: number | null;
    high_watermark: number | null;
    [field: string]: unknown;
  }[];
  [field: string]: unknown;
}

/** The code for an unknown key, and also for an unknown path. */
const NOT_FOUND = 'QRT-0408';
/** An empty segment, `.` or `..`, which a proxy that decodes the path removes. */
const REMOVABLE_SEGMENT = /(^|[/\\])\.{0,2}([/\\]|$)/;

export async function ping(gateways: Gateways, signal?: AbortSignal): Promise<void> {
  // Unlike the health checks this needs valid credentials and a broker, but no permission.
  await gateways.ask('ping', { method: 'GET', path: '/v1/topics' }, signal);
}

export async function createTopic(gateways: Gateways, topic: string, settings: object, signal?: AbortSignal): Promise<CreatedTopic> {
  check('the settings of a topic', settings, OBJECT);
  const request = { method: 'PUT', path: pathOf('topic', topic), body: JSON.stringify(withoutNulls(settings)) };
  return (await gateways.ask(`creating ${topic}`, request, signal)) as CreatedTopic;
}

export async function describeTopic(gateways: Gateways, topic: string, signal?: AbortSignal): Promise<TopicDescription> {
  const request = { method: 'GET', path: pathOf('topic', topic) };
  return (await gateways.ask(`describing ${topic}`, request, signal)) as TopicDescription;
}

export async function keyPartition(gateways: Gateways, topic: string, key: Bytes, signal?: AbortSignal): Promise<number> {
  check('the key', key, BYTES);
  const message = encode({ key, value: null });
  return partitionOf(message, (await describeTopic(gateways, topic, signal)).partitions);
}

function escaped(bytes: Buffer): string {
  return bytes.toString('hex').replace(/../g, '%$&');
}

export async function get(gateways: Gateways, topic: string, key: Bytes, signal?: AbortSignal): Promise<StoredRecord | null> {
  check('the key', key, BYTES);
  if (typeof key === 'string' && !key.isWellFormed()) throw new TypeError('the key has half of a surrogate pair');
  const bytes = Buffer.from(toBuffer(key));
  if (bytes.length === 0) throw new TypeError('the key is empty');
  // With an escape in the topic, a proxy that encodes the path again gets no answer about a key.
  const path = pathOf('topic', topic).replace(/(?<=\/topics\/)[^%]/, (first) => escaped(Buffer.from(first)));
  const find = async (send: Send, wanted: Buffer): Promise<StoredRecord | null> => {
    try {
      const response = await send({ method: 'GET', path: `${path}/keys/${escaped(wanted)}` });
      const wire = (await json(response)) as WireRecord | null;
      const record = wire?.topic === topic ? new StoredRecord(wire) : undefined;
      if (record?.key?.equals(wanted)) return record;
    } catch (error) {
      if (!(error instanceof Refusal && error.status === 404 && error.code === NOT_FOUND)) throw error;
      if (error.message.startsWith(`${topic} has no message with this key`)) return null;
    }
    const help = 'let the proxy pass on the URI without decoding it, and check the path of the gateway';
    throw new UnusableGateway(`the answer is about another key or path; ${help}`, { code: 'EPROTO' });
  };
  return gateways.inTurn(`getting a key of ${topic}`, signal, async (send) => {
    const record = await find(send, bytes);
    // The gateway does not name the key that it lacks, which may be what a proxy has left of this
    // one. Behind such a proxy, a key with a slash is an unknown path.
    if (!record && REMOVABLE_SEGMENT.test(bytes.toString())) await find(send, Buffer.from('a/b'));
    return record;
  });
}
