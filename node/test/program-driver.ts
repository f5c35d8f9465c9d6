// Small programs as users write them; tests/conformance/programs.md says what each one does.

import { once } from 'node:events';
import { readSync, writeSync } from 'node:fs';
import { Client, type Job, messageId } from 'quorate';

const [program = '', name = ''] = process.argv.slice(2);
const results = `${name}-results`;
const order = process.env.QUORATE_GROUP__ORDER as 'none' | 'partition';
const client = new Client();
const stop = new AbortController();

/** Blocks the event loop until the runner lets it continue. */
function block(): void {
  writeSync(1, 'waiting\n');
  readSync(0, Buffer.alloc(1));
}

/** Waits for the runner without blocking. */
async function wait(): Promise<void> {
  writeSync(1, 'waiting\n');
  await once(process.stdin, 'data');
}

function work(job: Job): void {
  void client.publish(results, { value: 'result' });
  if (job.text() === 'last') process.kill(process.pid);
  if (job.text() !== 'quick') block();
}

async function fail(): Promise<never> {
  await wait();
  throw new Error('the work has failed');
}

if (program === 'worker') {
  process.once('SIGTERM', () => stop.abort());
  await client.run(name, [name], work, { parallel: 8, settings: { order }, signal: stop.signal });
} else if (program === 'exit') {
  block();
  void client.publish(results, { value: 'result' });
  process.exit();
} else if (program === 'atomic') {
  for (const batch of ['ab', 'cd']) await client.publishAtomic(results, Array.from(batch, (value) => ({ value, id: messageId(value) })));
} else if (program === 'late') {
  await client.run(name, [name], wait, { settings: { order, handle_timeout_ms: 500 } });
} else if (program === 'future') {
  await client.run(name, [name], () => [fail()]);
} else if (program === 'callback') {
  await client.run(name, [name], (_, done?: () => void) => void wait().then(done));
} else {
  throw new Error(`unknown program ${program}`);
}
