// The application of the search in Node; tests/conformance/applications.md has the commands. The
// client is a variable of the module anyway, so the argument `static` changes nothing.

import { createInterface } from 'node:readline';
import { Client, type Message, QuorateError, type Receipt, type StoredRecord } from 'quorate';
import { Member } from './application-member.js';
import { Subscription } from './application-subscription.js';

const client = new Client();
let producerTopic = '';
let subscription: Subscription | undefined;
let member: Member | undefined;

function messageOf(text: string): Message {
  const [value = '', key = '', id = '', delay, ttl] = text.split(',');
  return { value, key: key || null, id: id || null, delayMs: delay ? Number(delay) : null, ttlMs: ttl ? Number(ttl) : null };
}

function expectedEnd(message: string): number | undefined {
  const [kind, offset] = message.split(',')[5]?.split(':') ?? [];
  if (kind === 'newest') throw new Error('the package has no condition `newest`');
  return kind === 'end' ? Number(offset) : undefined;
}

function recordField(record: StoredRecord, handle = '', attempt = 1): string {
  return [handle, record.topic, record.partition, record.offset, attempt, record.key, record.text(), record.publisher].join(',');
}

function storedLine({ partition, offset, duplicate }: Receipt): string {
  return ['stored', partition, offset, duplicate].join('\t');
}

/** Throws an error on that does not come from the package. */
function errorLine(error: unknown): string {
  const text = String(error).replaceAll(/\s+/g, ' ');
  // The package refuses arguments with these, and sends nothing.
  if (error instanceof TypeError || error instanceof RangeError) return `error\t-\tnot_applied\t${text}`;
  if (!(error instanceof QuorateError)) throw error;

  const outcome = error.outcome === 'not_applied' ? 'not_applied' : 'unknown';
  return error.code.startsWith('QRT-') ? `error\t${error.code}\t${outcome}\t${text}` : `error\t-\t${outcome}\t${error.code} ${text}`;
}

async function publishAtomic(messages: string[]): Promise<string> {
  const [first] = await client.publishAtomic(producerTopic, messages.map(messageOf), { expectEnd: expectedEnd(messages[0] ?? '') });
  return storedLine(first as Receipt);
}

/** Only an atomic batch can have a condition. */
async function publish(message: string): Promise<string> {
  return expectedEnd(message) === undefined ? storedLine(await client.publish(producerTopic, messageOf(message))) : publishAtomic([message]);
}

async function next(from: Subscription, ms: number): Promise<string> {
  const event = await from.next(ms);
  if (event === undefined) return 'records';
  return typeof event === 'string' ? event : `records\t${recordField(event)}`;
}

async function take(from: Member, ms: number): Promise<string> {
  const taken = await from.take(ms);
  return ['records', ...taken.map(({ handle, job }) => recordField(job, handle, job.attempt))].join('\t');
}

async function execute([command, ...fields]: string[]): Promise<string> {
  const [first = '', second] = fields;
  if (command === 'publish') return publish(first);
  if (command === 'atomic') return publishAtomic(fields);
  if (command === 'next' && subscription) return next(subscription, Number(first));
  if (command === 'take' && member) return take(member, Number(first));

  if (command === 'producer' && !second) {
    producerTopic = first;
  } else if (command === 'send') {
    // An unhandled rejection would end the process. `flush` throws the failure too.
    for (const message of fields) client.publish(producerTopic, messageOf(message)).catch((error: unknown) => console.error(String(error)));
  } else if (command === 'subscribe') {
    subscription?.close();
    subscription = new Subscription();
    await subscription.open(client, first, second === 'tail');
  } else if (command === 'join' && !member) {
    const joining = new Member(client);
    await joining.join(fields);
    member = joining;
  } else if ((command === 'ack' || command === 'nack' || command === 'reject') && member) {
    await member.answer(first, command);
  } else {
    throw new Error(`unexpected command ${String(command)}`);
  }
  return 'ok';
}

function failProgram(error: unknown): void {
  console.error(String(error));
  process.exitCode = 1;
}

/** Returns the way in which the application has to end. */
async function obey(): Promise<string | undefined> {
  for await (const line of createInterface(process.stdin)) {
    const words = line.split('\t');
    if (words[0] === 'end') return words[1];
    console.log(await execute(words).catch(errorLine));
  }
  return 'close';
}

console.log('ok');
const ending = await obey();
if (ending === 'exit') process.exit(0);

// The process would never end with its input, a subscription or a worker, also after `end return`.
process.stdin.destroy();
subscription?.close();
await member?.stop().catch(failProgram);
if (ending === 'close') await client.flush().catch(failProgram);
