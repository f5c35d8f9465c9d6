// A member for the conformance suite, whose README has the commands. Each handler waits for the
// command that answers its job.

import { createInterface } from 'node:readline';
import { setImmediate } from 'node:timers/promises';
import { Client, PublishError, QuorateError, Reject, Retry, type RunningJob } from 'quorate';
import { Inbox } from './inbox.js';

const [group = '', topics = '', ...pairs] = process.argv.slice(2);
const { in_flight_max, handle_timeout_ms, ...settings } = Object.fromEntries(pairs.map((pair) => pair.split('='))) as Record<string, string>;
const CANCEL_WAIT_MS = 30_000;
const stop = new AbortController();
const untaken = new Inbox<string>();
const answers = new Map<string, (failure?: Error) => void>();
const jobs = new Map<string, RunningJob>();
const client = new Client();

function handle(job: RunningJob): Promise<void> {
  const id = String(jobs.size);
  jobs.set(id, job);
  const headers = Object.entries(job.headers).map(([name, value]) => `${name}=${String(value)}`);
  untaken.add(['record', id, job.topic, job.partition, job.offset, job.attempt, job.key, job.text(), ...headers].join('\t'));
  return new Promise((resolve, reject) => {
    const answer = (failure?: Error): void => {
      answers.delete(id);
      if (failure) reject(failure);
      else resolve();
    };
    answers.set(id, answer);
    // With a time limit, the handler is one that hangs.
    if (!handle_timeout_ms) job.signal.onabort = () => answer(job.signal.reason as Error);
  });
}

async function take(ms: number): Promise<string> {
  await untaken.wait(ms);
  return untaken.items.shift() ?? 'none';
}

async function publishAtomic(topic: string, [letters = '', end, ids]: string[]): Promise<string> {
  const idOf = (letter: string): string => [4, 2, 2, 2, 6].map((bytes) => Buffer.alloc(bytes, letter).toString('hex')).join('-');
  const messages = Array.from(letters, (value) => ({ value, id: ids ? idOf(value) : null }));
  try {
    await client.publishAtomic(topic, messages, end ? { expectEnd: Number(end) } : {});
    return 'ok';
  } catch (error) {
    if (error instanceof PublishError) return error.code;
    throw error;
  }
}

async function execute([command = '', argument = '', ...rest]: string[]): Promise<string> {
  if (command === 'atomic') return publishAtomic(argument, rest);
  if (command === 'result_id') return jobs.get(argument)?.resultId ?? '';
  if (command === 'extend') return (await jobs.get(argument)?.extend()) ? 'ok' : 'lost';
  if (command === 'take') return take(Number(argument));
  if (command === 'cancel') {
    const record = await take(CANCEL_WAIT_MS);
    await cancel();
    return record;
  }
  if (command === 'stop') {
    stop.abort();
    return 'ok';
  }
  const [delay, reason] = rest;
  const answer = answers.get(argument);
  if (!answer) return 'lost';
  if (command === 'ack') answer();
  else if (command === 'nack') answer(new Retry(reason, delay ? Number(delay) : undefined));
  else if (command === 'reject') answer(new Reject(reason));
  else throw new Error(`unknown command ${command}`);
  // The answer is sent by then, and so survives a kill.
  await setImmediate();
  return 'ok';
}

async function obey(): Promise<void> {
  for await (const line of createInterface(process.stdin)) {
    if (line === 'close') break;
    console.log(await execute(line.split('\t')));
  }
  process.stdin.destroy();
  await cancel();
}

/** The handlers end with an error of their own, as those of many libraries do. */
async function cancel(): Promise<void> {
  stop.abort();
  for (const answer of answers.values()) answer(new Error('the request was given up'));
  await running;
}

let obeying: Promise<void> | undefined;
const running = client.run(group, topics.split(','), handle, {
  parallel: Number(in_flight_max),
  settings: { ...settings, handle_timeout_ms: Number(handle_timeout_ms ?? 0) },
  signal: stop.signal,
  onConnect() {
    if (!obeying) console.log('ok');
    obeying ??= obey();
  },
}).catch((error: unknown) => {
  // Scenarios close members that have lost their records, and check what is stored themselves.
  if (!(error instanceof QuorateError && error.code === 'EUNCONFIRMED')) throw error;
  console.error(error.message);
});
running.catch((error: unknown) => {
  console.error(String(error));
  process.exit(1);
});
