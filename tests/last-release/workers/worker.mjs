// Prints the value of each job that it starts: `worker.mjs PACKAGE TOPIC GROUP SECONDS`.

import { createRequire } from 'node:module';
import { setTimeout as sleep } from 'node:timers/promises';

const [directory, topic, group, seconds] = process.argv.slice(2);
const { Client } = createRequire(`${directory}/package.json`)('quorate');

async function handle(job) {
  console.log(String(job.value));
  await sleep(1000 * Number(seconds));
}

const stop = new AbortController();
process.on('SIGTERM', () => stop.abort());

await new Client().run(group, [topic], handle, { parallel: 8, signal: stop.signal });
