// A fast worker gets jobs ahead of its slots, which must harm none of them when it stops being fast.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Job, Retry, type RunOptions } from 'quorate';
import { ca, connect, createTopic, gateways, token } from './cluster.js';

const client = connect();
const JOBS = 6_000;
/** By this job a worker has shown its rate, and further ones are left to send ahead. */
const TURNING_POINT = 4_000;
const numbers = (count: number): number[] => Array.from({ length: count }, (_, at) => at);
const valueOf = (job: Job): number => job.json() as number;

async function fill(topic: string, partitions = 1): Promise<void> {
  await createTopic(topic, { partitions });
  await client.publish(topic, numbers(JOBS).map((json) => ({ json, partition: json % partitions })));
}

async function until(condition: () => boolean | Promise<boolean>): Promise<void> {
  while (!(await condition())) await sleep(50);
}

/** Runs a worker until the condition holds. */
async function work(topic: string, handler: (job: Job) => unknown, options: RunOptions, isDone: () => boolean | Promise<boolean>): Promise<void> {
  const stop = new AbortController();
  const running = connect().run(topic, [topic], handler, { ...options, signal: stop.signal });

  await Promise.race([running, until(isDone)]);
  stop.abort();
  await running;
}

async function isDrained(topic: string): Promise<boolean> {
  const group = await client.describeGroup(topic).catch(() => undefined);
  return group !== undefined && group.partitions.length > 0 && group.partitions.every(({ lag }) => lag === 0);
}

test('worker that has become slow leaves its waiting jobs to another', async () => {
  await fill('hoarded');
  const options = { settings: { order: 'none' } } as const;
  const attempts = new Map<number, number[]>();
  const note = (job: Job): unknown => attempts.set(valueOf(job), [...(attempts.get(valueOf(job)) ?? []), job.attempt]);
  const hasAllStarted = (): boolean => attempts.size === JOBS;

  await work('hoarded', async (job) => {
    note(job);
    if (valueOf(job) === TURNING_POINT) await work('hoarded', note, options, hasAllStarted);
  }, options, hasAllStarted);

  assert.deepEqual([...attempts.values()], numbers(JOBS).map(() => [1]));
});

test('slow record leaves the other slots to the other partitions', async () => {
  await fill('beside', 2);
  const done = [[], []] as number[][];

  await work('beside', async (job) => {
    if (valueOf(job) === TURNING_POINT) await until(() => done[1]?.length === JOBS / 2);
    done[job.partition]?.push(valueOf(job));
  }, { parallel: 2 }, () => isDrained('beside'));

  assert.deepEqual(done, numbers(2).map((partition) => numbers(JOBS / 2).map((at) => 2 * at + partition)));
});

// A known failure: if the topics have different leaders, the later one gets up to half of the jobs.
test('fast worker prefers its first topic', { expectFailure: /too many of the later topic/ }, async () => {
  for (const order of ['none', 'partition'] as const) {
    const [urgent, bulk] = [`urgent-${order}`, `bulk-${order}`];
    await fill(urgent);
    await fill(bulk);
    const handled = { urgent: 0, bulk: 0 };
    const stop = new AbortController();

    await connect().run(urgent, [urgent, bulk], (job) => {
      handled[job.topic === urgent ? 'urgent' : 'bulk'] += 1;
      if (handled.urgent === JOBS / 4) stop.abort();
    }, { settings: { order, priority: true }, signal: stop.signal });

    // The manual promises about one in sixteen.
    assert.ok(handled.bulk < handled.urgent / 8, `too many of the later topic: ${JSON.stringify(handled)}`);
  }
});

for (const parallel of [1, 4]) {
  test(`failed record holds back the records that were sent ahead: ${parallel} at a time`, async () => {
    const topic = `held-${parallel}`;
    await fill(topic, 3);
    const calls = [[], [], []] as string[][];
    const fails = (value: number): boolean => value % 499 === 498;

    await work(topic, (job) => {
      calls[job.partition]?.push(`${valueOf(job)}/${job.attempt}`);
      if (fails(valueOf(job)) && job.attempt === 1) throw valueOf(job) % 2 ? new Retry(0) : new Error('the row is locked');
    }, { parallel, settings: { retry_backoff_ms: 1 } }, () => isDrained(topic));

    const expected = (partition: number): string[] => numbers(JOBS)
      .filter((value) => value % 3 === partition)
      .flatMap((value) => (fails(value) ? [`${value}/1`, `${value}/2`] : [`${value}/1`]));
    assert.deepEqual(calls, numbers(3).map(expected));
  });
}

test('record that was sent ahead does not run after it is marked as done', async (t) => {
  await fill('cancelled');
  const cancelled = TURNING_POINT + 1;
  const started: number[] = [];

  await work('cancelled', async (job) => {
    started.push(valueOf(job));
    if (valueOf(job) !== TURNING_POINT) return;

    // Only the gateway's message shows that the news has reached this process.
    const parse = t.mock.method(JSON, 'parse');
    const { was } = await client.finishJob('cancelled', { topic: 'cancelled', partition: 0, offset: cancelled });
    assert.equal(was, 'waiting');
    await until(() => parse.mock.calls.some(({ arguments: [text] }) => text.includes('"recalled"')));
    parse.mock.restore();
  }, {}, () => isDrained('cancelled'));

  assert.deepEqual(started, numbers(JOBS).filter((value) => value !== cancelled));
});

test('outage costs an attempt of only a few of the jobs that were sent ahead', async () => {
  await fill('outage');
  const failed = new Set<number>();
  let outageEnd = -Infinity;

  await work('outage', (job) => {
    if (valueOf(job) === TURNING_POINT && job.attempt === 1) outageEnd = performance.now() + 300;
    if (performance.now() > outageEnd) return;
    failed.add(valueOf(job));
    throw new Error('the database is down');
  }, { settings: { order: 'none' } }, () => isDrained('outage'));

  // The circuit breaker opens after 16 jobs, and then allows 50 trials a second.
  assert(failed.size > 0 && failed.size < 60, `${failed.size} jobs have failed`);
});

for (const order of ['partition', 'none'] as const) {
  test(`crash costs no attempt of the jobs that were sent ahead: ${order}`, async () => {
    const topic = `crash-${order}`;
    await fill(topic);
    const program = `
      import { Client } from 'quorate';
      const client = new Client(${JSON.stringify({ gateways, token, ca: ca.toString() })});
      await client.run('${topic}', ['${topic}'], (job) => {
        if (job.json() === ${TURNING_POINT}) process.kill(process.pid, 'SIGKILL');
      }, { settings: { order: '${order}' } });`;
    const crashing = spawn(process.execPath, ['--input-type=module'], { stdio: ['pipe', 'inherit', 'inherit'] });
    crashing.stdin.end(program);
    assert.deepEqual(await once(crashing, 'exit'), [null, 'SIGKILL']);
    const attempts = new Map<number, number>();

    await work(topic, (job) => void attempts.set(valueOf(job), job.attempt), {}, () => isDrained(topic));

    const unstarted = numbers(JOBS).slice(TURNING_POINT + 1);
    assert(attempts.has(TURNING_POINT));
    assert.deepEqual(unstarted.filter((value) => attempts.get(value) !== 1), []);
  });
}
