// Batches, administration, and the recipes for Node.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { type BatchJob, type BatchOptions, Reject, Retry } from 'quorate';
import { ca, call, connect, createTopic, environment, gateways, killBroker, standIn, token, tokenFile } from './cluster.js';

const client = connect();
const numbers = (count: number, first = 0): number[] => Array.from({ length: count }, (_, at) => first + at);
const valueOf = (job: BatchJob): number => job.json() as number;

async function fill(topic: string, count: number, partitions = 1): Promise<void> {
  await createTopic(topic, { partitions });
  await client.publish(topic, numbers(count).map((json) => ({ json, partition: json % partitions })));
}

async function until(condition: () => boolean | Promise<boolean>): Promise<void> {
  while (!(await condition())) await sleep(50);
}

/** Runs a group until nothing is left for it to do. Returns the values of each batch. */
async function drain(topic: string, handler: (jobs: BatchJob[]) => unknown, options: BatchOptions = {}, worker = client): Promise<number[][]> {
  const [batches, stop] = [[] as number[][], new AbortController()];
  const settings = { retry_backoff_ms: 1, ...options.settings };
  const running = worker.runBatches(topic, [topic], (jobs) => (batches.push(jobs.map(valueOf)), handler(jobs)), { ...options, settings, signal: stop.signal });

  const isDone = async (): Promise<boolean> => batches.length > 0 && (await client.describeGroup(topic)).partitions.every(({ lag }) => lag === 0);
  await Promise.race([running, until(isDone)]);
  stop.abort();
  await running;
  return batches;
}

for (const order of ['partition', 'none', 'key'] as const) {
  test(`batches are full while enough jobs wait, and the last one waits for its time: ${order}`, async () => {
    await fill(`full-${order}`, 250);
    const times: number[] = [];

    const batches = await drain(`full-${order}`, () => times.push(performance.now()), { max: 100, waitMs: 2_000, settings: { order } });

    assert.deepEqual(batches.map(({ length }) => length), [100, 100, 50]);
    assert.deepEqual(batches.flat().toSorted((one, other) => one - other), numbers(250));
    assert(Number(times[2]) - Number(times[1]) >= 1_990);
  });
}

test('batch of large records does not wait once the gateway sends no more', async () => {
  await createTopic('large', { partitions: 1 });
  await client.publish('large', numbers(20).map((number) => ({ value: String(number).padEnd(300_000) })));
  const stop = new AbortController();

  await client.runBatches('large', ['large'], () => stop.abort(), { waitMs: 600_000, signal: stop.signal });

  assert(Number((await client.describeGroup('large')).partitions[0]?.committed) > 10);
});

test('partitions keep their order through failures of jobs and of batches', async () => {
  await fill('ordered', 3_000, 3);
  const [done, failed] = [[[], [], []] as number[][], new Set<number>()];
  const failsOnce = (value: number): boolean => !failed.has(value) && Boolean(failed.add(value));

  await drain('ordered', async (jobs) => {
    await sleep(1);
    if (jobs.some((job) => valueOf(job) % 701 === 700 && failsOnce(valueOf(job)))) throw new Error('the database is away');

    const stopped = new Set<number>();
    for (const job of jobs) {
      if (stopped.has(job.partition)) continue;
      if (valueOf(job) % 97 === 0 && failsOnce(valueOf(job))) {
        job.fail(new Retry(valueOf(job) % 2));
        stopped.add(job.partition);
      } else {
        done[job.partition]?.push(valueOf(job));
      }
    }
  }, { max: 40 });

  assert.deepEqual(done, numbers(3).map((partition) => numbers(1_000).map((at) => 3 * at + partition)));
});

for (const order of ['partition', 'none'] as const) {
  test(`only bad jobs of a batch are parked: ${order}`, async () => {
    const topic = `bad-${order}`;
    await fill(topic, 12);
    const done = new Set<number>();

    await drain(topic, (jobs) => {
      if (jobs.some((job) => valueOf(job) === 3)) throw new Error('the insert has failed');
      for (const job of jobs) {
        if (valueOf(job) === 8) job.fail(new Reject('no order'));
        else done.add(valueOf(job));
      }
    }, { max: 6, settings: { order, retry_attempts_max: 3 } });

    assert.deepEqual(numbers(12).filter((value) => !done.has(value)), [3, 8]);
    assert.equal((await client.describeGroup(topic)).partitions[0]?.aside, 2);
  });
}

test('wait for a batch does not count against the time limit', async () => {
  await fill('patient', 3);
  const attempts: number[] = [];

  await drain('patient', (jobs) => attempts.push(...jobs.map(({ attempt }) => attempt)), { waitMs: 5_000, settings: { order: 'none', handle_timeout_ms: 3_000 } });

  assert.deepEqual(attempts, [1, 1, 1]);
});

test('jobs that wait for their batch follow a reset', async () => {
  await fill('moved', 5);
  const draining = drain('moved', () => undefined, { max: 8, waitMs: 60_000 });
  await until(async () => (await client.describeGroup('moved').catch(() => undefined))?.members[0]?.partitions.length === 1);

  await client.resetGroup('moved', 'offset:4');
  // The member has heard of the reset when it has the partition again.
  await until(async () => (await client.describeGroup('moved')).partitions[0]?.member != null);
  await sleep(1_000);
  await client.publish('moved', numbers(7, 5).map((json) => ({ json })));

  assert.deepEqual(await draining, [numbers(8, 4)]);
});

test('mistakes in the use of batches are refused', async () => {
  const start = (options: object): Promise<void> => client.runBatches('refused', ['refused'], () => undefined, options);
  await assert.rejects(start({ max: 1_001 }), /max is 1001/);
  await assert.rejects(start({ waitMs: 600_001 }), /waitMs is 600001/);
  await assert.rejects(start({ parallel: 2 }), /one batch runs at a time/);

  await fill('late', 1);
  const kept: BatchJob[] = [];
  await drain('late', (jobs) => kept.push(...jobs));
  assert.throws(() => kept[0]?.fail(new Error('late')), /before the handler ends/);
});

test('groups are described, reset and deleted, and topics are deleted', async () => {
  await fill('managed', 10);
  await drain('managed', () => undefined);
  const lag = async (): Promise<unknown> => (await client.describeGroup('managed')).partitions[0]?.lag;

  const preview = await client.resetGroup('managed', new Date(0), { dryRun: true });
  await assert.rejects(client.resetGroup('managed', 'earliest', { dry_run: true } as object), TypeError);
  assert.deepEqual([preview.changed, preview.positions[0]?.to, await lag()], [false, 0, 0]);

  await client.resetGroup('managed', 'last:4', { topic: 'managed', partition: 0 });
  assert.equal(await lag(), 4);

  await client.deleteGroup('managed');
  await client.deleteTopic('managed');
  await assert.rejects(client.describeGroup('managed'), { code: 'QRT-0410' });
  await assert.rejects(client.deleteGroup('managed'), { code: 'QRT-0410' });
  await assert.rejects(client.deleteTopic('managed'), { code: 'QRT-040A' });
});

test('deletion whose answer is lost succeeds at the next gateway', async (t) => {
  await createTopic('unanswered');
  const { url } = await standIn(t, async ({ url = '', socket }) => {
    await call('DELETE', url);
    socket.destroy();
  });

  await connect({ gateways: [url, ...gateways] }).deleteTopic('unanswered');

  await assert.rejects(client.describeTopic('unanswered'), { code: 'QRT-040A' });
});

test('token function that says logged out ends calls, subscriptions and workers', async () => {
  let calls = 0;
  const loggedOut = (): never => {
    calls++;
    throw Object.assign(new Error('logged out'), { retryable: false });
  };
  const expected = { code: 'ETOKEN', retryable: false, message: /logged out/ };
  const out = connect({ token: loggedOut });

  await assert.rejects(out.publish('any', { value: '' }), expected);
  await assert.rejects(out.subscribe('any').next(), expected);
  await assert.rejects(out.run('any', ['any'], () => undefined), expected);
  assert.equal(calls, 3);
});

test('body of an error is not taken for a token', async () => {
  const answers = ['{"error":"unavailable"}', '{"error":"unavailable"}', token];

  await connect({ token: () => answers.shift() ?? token }).ping();

  assert.deepEqual(answers, []);
});

test('subscription says when it has caught up', async () => {
  await fill('history', 3);
  for (const [from, expected] of [['earliest', [0, 1, 2, 'live', 3]], ['latest', ['live', 3]]] as const) {
    const events: unknown[] = [];
    const onCaughtUp = (): void => {
      events.push('live');
      void client.publish('history', { json: 3 });
    };
    for await (const record of client.subscribe('history', { from, onCaughtUp })) {
      if (events.push(record.json()) === expected.length) break;
    }
    assert.deepEqual(events, expected);
  }
});

async function runRecipe(name: string): Promise<string> {
  const blocks = readFileSync(new URL('recipes.md', import.meta.url), 'utf8').split(/```(?:js\n)?/);
  const file = new URL(name, import.meta.url);
  writeFileSync(file, blocks.find((block) => block.startsWith(`// ${name}`)) ?? assert.fail(name));

  const variables = { QUORATE_GATEWAY_URL: gateways.join(), QUORATE_GATEWAY_TOKEN_FILE: tokenFile, QUORATE_CLIENT__CA_PEM: ca.toString() };
  const { stdout, stderr } = await promisify(execFile)(process.execPath, [file.pathname], { env: { ...environment, ...variables } });
  assert.equal(stderr, '');
  return stdout;
}

test('recipe: request and reply', async () => {
  assert.equal(await runRecipe('prices.mjs'), '0.40\n');
});

test('recipe: at most ten jobs a second', async () => {
  const times = (await runRecipe('mails.mjs')).trim().split('\n').map((line) => parseInt(line));

  assert.equal(times.length, 25);
  // A timer of Node may end a millisecond early.
  for (const [at, time] of times.slice(10).entries()) assert(time - Number(times[at]) >= 990, times.join());
});

test('recipe: cancel and move delayed jobs', async () => {
  assert.equal(await runRecipe('reminders.mjs'), 'call Bob\n');

  const { jobs } = JSON.parse(await call('GET', '/v1/groups/reminders/jobs')) as { jobs: unknown[] };
  assert.deepEqual(jobs, []);
  await assert.rejects(client.finishJob('reminders', { topic: 'reminders', partition: 0, offset: 99 }), { retryable: false });
});

// The last test, because the broker stays down.
test('batches lose nothing when their gateway is killed', async () => {
  await Promise.all([fill('killed-partition', 1_000, 2), fill('killed-none', 1_000, 2)]);
  const started = new Set<string>();
  let hasKilled = false as boolean;

  const results = await Promise.all((['partition', 'none'] as const).map((order) => drain(`killed-${order}`, async () => {
    if (started.add(order).size === 2 && !hasKilled) {
      hasKilled = true;
      killBroker(gateways[0]);
    }
    await until(() => hasKilled);
  }, { max: 50, settings: { order } }, connect())));

  for (const batches of results) assert.equal(new Set(batches.flat()).size, 1_000);
});
