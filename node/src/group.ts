import { hostname } from 'node:os';
import { text } from 'node:stream/consumers';
import { debuglog } from 'node:util';
import { QuorateError } from './errors.js';
import type { Call, Gateways } from './gateways.js';
import { checkHandler } from './handler.js';
import type { HandlerStarts } from './handler-starts.js';
import type { BatchJob, Handler, RunningJob } from './job.js';
import { type Confirmation, type Connection, Member, type SocketMessage, unconfirmed, type Work } from './member.js';
import { check, type OrNull, pathOf, STRINGS, wholeMs, withoutNulls } from './options.js';
import { errorOfMessage } from './socket-messages.js';
import { WebSocket } from './websocket.js';

/** The settings that all members of a group share. A duration may have a unit, such as `5s`. */
export interface GroupSettings {
  /**
   * `none` is a work queue, and `key` one that keeps the order of each key. Default: `partition`.
   */
  order?: 'partition' | 'none' | 'key';
  from?: 'earliest' | 'latest' | `time:${string}`;
  retry_attempts_max?: number;
  retry_backoff_ms?: number | string;
  dead_letter?: string;
  release?: boolean;
  priority?: boolean;
}

/** The settings in which the members of a group may differ. */
export interface MemberSettings {
  /**
   * A job whose handler takes longer without `job.extend()` fails its attempt, and is taken from
   * this worker. At most 7 days. Default 0: no limit.
   */
  handle_timeout_ms?: number;
}

export interface RunOptions {
  /**
   * Handlers at a time, from 1 (the default) to 1,000. In partition order, each partition has at
   * most one.
   */
  parallel?: number;
  /** Names this worker in the list of jobs, in at most 128 bytes. Default: `HOST:PID`. */
  name?: string;
  /** A new group gets these. If the group exists with others, `run` fails. */
  settings?: OrNull<GroupSettings & MemberSettings>;
  /** Called each time the group has accepted this member. */
  onConnect?: (gateway: string) => void;
  /** Stops the member. A handler that throws after the abort is charged no attempt. */
  signal?: AbortSignal;
}

export interface BatchOptions extends Omit<RunOptions, 'parallel'> {
  /** The most jobs in a batch, from 1 to 1,000. Default: 100. */
  max?: number;
  /** How long a job may wait for its batch to become full. At most 10 minutes. Default: 0. */
  waitMs?: number;
}

interface Program<Given> {
  group: string;
  topics: string[];
  handler: Handler<Given>;
  starts: HandlerStarts;
}

/** The gateway's limit of unanswered records. */
const SLOTS_MAX = 1_000;
const WAIT_MAX_MS = 600_000;

export async function run(gateways: Gateways, program: Program<RunningJob>, given?: OrNull<RunOptions>): Promise<void> {
  const { parallel = 1, ...options } = gateways.options<RunOptions>('run', given);
  checkSlots('parallel', parallel);
  checkHandler(program.handler);

  const attempt: Work['attempt'] = async (attempts, [job]) => [await attempts.ofJob(program.handler, job)];
  return consume(gateways, program.topics, { ...program, attempt, slots: parallel }, options);
}

export async function runBatches(gateways: Gateways, program: Program<BatchJob[]>, given?: OrNull<BatchOptions>): Promise<void> {
  const { max = 100, waitMs = 0, ...options } = gateways.options<BatchOptions>('runBatches', given);
  checkSlots('max', max);
  if (!(waitMs >= 0 && waitMs <= WAIT_MAX_MS)) throw new RangeError(`waitMs is ${waitMs}; it must be from 0 to ${WAIT_MAX_MS}`);
  checkHandler(program.handler);

  const attempt: Work['attempt'] = (attempts, jobs) => attempts.ofBatch(program.handler, jobs);
  return consume(gateways, program.topics, { ...program, attempt, slots: max, batchWaitMs: waitMs }, options);
}

function checkSlots(name: string, slots: number): void {
  if (Number.isInteger(slots) && slots >= 1 && slots <= SLOTS_MAX) return;
  throw new RangeError(`${name} is ${slots}; it must be a whole number from 1 to ${SLOTS_MAX}`);
}

async function consume(gateways: Gateways, topics: string[], work: Work, options: Omit<RunOptions, 'parallel'>): Promise<void> {
  const { name = `${hostname()}:${process.pid}`, settings: given, onConnect, signal } = options;
  const { handle_timeout_ms: limit, ...shared } = given ?? {};
  const limitMs = wholeMs('handle_timeout_ms', limit ?? 0);
  const settings = withoutNulls(shared);
  const { group, slots } = work;
  const hasBatches = work.batchWaitMs !== undefined;
  const path = pathOf('group', group);
  check('the topics', topics, STRINGS);

  const member = new Member(gateways, work, limitMs, signal);
  const call: Call = { what: `consuming as group ${group}`, signal: member.finished };
  try {
    if (Object.keys(settings).length > 0) {
      const request = { method: 'PUT', path, body: JSON.stringify(settings) };
      await gateways.retry(call, async (send) => text(await send(request)));
    }

    let previous: string | undefined;
    for (;;) {
      const worker = { name, resume: member.receipts, previous, handle_timeout_ms: limitMs || undefined };
      const connection = await join(gateways, call, { group, topics, max: slots }, worker, hasBatches);
      const { reply, gateway } = connection;
      previous = reply.member;

      try {
        if (!call.endless) reportJoin(gateways, group, reply);
        onConnect?.(gateway);
      } catch (error) {
        await leave(connection);
        throw error;
      }

      call.endless = true;
      await member.serve(connection).catch((cause: unknown) => gateways.recover(call, gateway, cause));
    }
  } catch (error) {
    if (!member.finished.aborted || error !== member.finished.reason) throw error;
  } finally {
    await member.close();
  }

  if (member.mistake) throw member.mistake;
  if (member.lostAtStop > 0) {
    throw new QuorateError(`${call.what}: ${unconfirmed(member.lostAtStop)}`, { code: 'EUNCONFIRMED', outcome: 'unknown' });
  }
}

/** Joins at the first gateway that works. */
function join(
  gateways: Gateways,
  call: Call,
  wanted: { group: string; topics: string[]; max: number },
  worker: { name: string; resume: string[]; previous: string | undefined; handle_timeout_ms: number | undefined },
  hasBatches: boolean,
): Promise<Connection> {
  return gateways.retry(call, async (send, gateway, token) => {
    const socket = await WebSocket.open(send);
    const messages = socket.messages<SocketMessage>();

    const order = hasBatches ? { one_per_partition: false } : { one_per_partition: true, ahead: true };
    // A join must not create a group that was deleted meanwhile, and start over.
    socket.send({ type: 'join', ...wanted, ...order, requeue_later: true, raw: true, ...worker, create: !call.endless });
    const next = await messages.next();
    const reply = next.done ? undefined : next.value;
    try {
      if (reply?.type === 'ack') return { socket, messages, reply, gateway, token };
      throw reply?.type === 'error' ? errorOfMessage(reply) : new Error('the gateway has not confirmed the join');
    } catch (error) {
      await messages.return();
      throw error;
    }
  });
}

async function leave({ socket, messages }: Connection): Promise<void> {
  socket.close();
  await messages.return();
}

function reportJoin(gateways: Gateways, group: string, { warnings = [], inherited = [] }: Confirmation): void {
  for (const warning of warnings) gateways.warn(`group ${group}: ${warning}`);

  // A group that was declared in advance has settings which its workers need not repeat.
  for (const { name, value, ignored_because: why } of inherited) {
    if (why) gateways.warn(`group ${group}: ${name} = ${value} has no effect: ${why}`);
    else debuglog('quorate')('group %s has %s = %s', group, name, value);
  }
}
