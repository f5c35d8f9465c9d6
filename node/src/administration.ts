// The calls that describe, change and delete groups, and delete topics.

import { QuorateError } from './errors.js';
import type { Gateways } from './gateways.js';
import { check, checkOptions, NUMBER, type OrNull, pathOf, STRING, UINT32 } from './options.js';
import { isDate } from './platform.js';
import type { CallOptions } from './topics.js';

/** What `quorate group describe --json` prints. A number that is not known is null. */
export interface GroupDescription {
  name: string;
  state: 'active' | 'empty';
  settings: Record<string, unknown>;
  paused: { since: string; until: string | null } | null;
  dead_letters: { topic: string; count: number; topic_records: number | null } | null;
  members: {
    id: string;
    name: string | null;
    connected: boolean;
    partitions: { topic: string; partition: number }[];
    [field: string]: unknown;
  }[];
  partitions: {
    topic: string;
    partition: number;
    member: string | null;
    /** The first offset that is not done. */
    committed: number;
    tail: number;
    lag: number;
    lag_seconds: number;
    running: number | null;
    waiting: number | null;
    delayed: number | null;
    /** The parked records. */
    aside: number;
    /** The records in other partitions that come first, because the topic has grown. */
    waits_for: { partition: number; from: number; until: number }[];
    [field: string]: unknown;
  }[];
  [field: string]: unknown;
}

export type GroupPosition = 'earliest' | 'latest' | `offset:${number}` | `last:${number}` | `time:${string}` | Date;

export interface ResetOptions extends CallOptions {
  /** Default: all topics of the group. */
  topic?: string;
  /** Default: all partitions. */
  partition?: number;
  /** Only returns what would change. */
  dryRun?: boolean;
}

/** What `quorate group reset --json` prints. */
export interface GroupReset {
  name: string;
  /** False after a dry run. */
  changed: boolean;
  positions: { topic: string; partition: number; from: number; to: number; [field: string]: unknown }[];
  counts: { skipped: number; repeated: number; forgotten_parked: number; forgotten_delayed: number; [field: string]: unknown } | null;
  warnings: string[];
}

/** A receipt, a record or a job. */
export interface JobPlace {
  topic: string;
  partition: number;
  offset: number | null;
}

export interface FinishedJob {
  /** Its state before the call. A running handler may still do its work. */
  was: 'waiting' | 'running' | 'retrying' | 'delayed' | 'parked';
}

const UNKNOWN = { topic: 'QRT-040A', group: 'QRT-0410' };

export async function describeGroup(gateways: Gateways, group: string, signal?: AbortSignal): Promise<GroupDescription> {
  const request = { method: 'GET', path: pathOf('group', group) };
  return (await gateways.ask(`describing group ${group}`, request, signal)) as GroupDescription;
}

export async function resetGroup(gateways: Gateways, group: string, to: GroupPosition, options?: OrNull<ResetOptions>): Promise<GroupReset> {
  // An ignored option would widen the reset.
  const { topic, partition, dryRun, signal } = checkOptions<ResetOptions>('resetGroup', options, (warning) => {
    throw new TypeError(warning.replace(', and is ignored', ''));
  });
  const position = isDate(to) ? `time:${to.toISOString()}` : to;
  check('the position', position, STRING);

  const body = JSON.stringify({ to: position, topic, partition, dry_run: dryRun });
  const request = { method: 'POST', path: `${pathOf('group', group)}/reset`, body };
  return (await gateways.ask(`resetting group ${group}`, request, signal)) as GroupReset;
}

export async function finishJob(gateways: Gateways, group: string, job: JobPlace, signal?: AbortSignal): Promise<FinishedJob> {
  const { topic, partition, offset } = job;
  check('the topic of the job', topic, STRING);
  check('the partition of the job', partition, UINT32);
  check('the offset of the job', offset, NUMBER);

  const record = `${topic}/${partition}@${String(offset)}`;
  const request = { method: 'POST', path: `${pathOf('group', group)}/done`, body: JSON.stringify({ record }) };
  return (await gateways.ask(`finishing ${record} in group ${group}`, request, signal)) as FinishedJob;
}

export async function remove(gateways: Gateways, kind: 'topic' | 'group', name: string, signal?: AbortSignal): Promise<void> {
  try {
    await gateways.ask(`deleting ${kind} ${name}`, { method: 'DELETE', path: pathOf(kind, name) }, signal);
  } catch (error) {
    // An earlier attempt has deleted it, and its answer was lost.
    const isDeleted = error instanceof QuorateError && error.code === UNKNOWN[kind] && error.outcome === 'unknown';
    if (!isDeleted) throw error;
  }
}
