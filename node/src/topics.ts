// The calls that ask a gateway and return its answer.

import type { Gateways } from './gateways.js';
import { encode, partitionOf } from './message.js';
import { BYTES, check, OBJECT, pathOf, withoutNulls } from './options.js';
import type { Bytes } from './records.js';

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
  /** Whether each record names its `publisher`. */
  store_publisher?: boolean;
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
