// A worker for `quorate torture -- node torture-worker.js`, whose reference describes the jobs and
// the lines that a worker prints.

import { existsSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client, type Job } from 'quorate';

const { TORTURE_GROUP: group = '', TORTURE_TOPIC: topic = '' } = process.env;
/** More than the jobs that run at a time, so that none waits for a handler. */
const PARALLEL = 64;
const POLL_MS = 50;

async function handle(job: Job): Promise<void> {
  const { partition, offset, signal } = job;
  const { ms, while_exists: file } = JSON.parse(String(job.value)) as { ms: number; while_exists: string | null };
  console.log(JSON.stringify({ event: 'started', partition, offset }));

  await sleep(ms, undefined, { signal });
  while (file !== null && existsSync(file)) await sleep(POLL_MS, undefined, { signal });

  console.log(JSON.stringify({ event: 'finished', partition, offset }));
}

const stop = new AbortController();
process.stdin.on('end', () => stop.abort()).resume();

await new Client().run(group, [topic], handle, { parallel: PARALLEL, signal: stop.signal });
