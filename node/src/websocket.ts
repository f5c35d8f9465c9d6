// The part of RFC 6455 that the gateway uses. Node's own WebSocket takes no CA or client
// certificate, and does not say why a connection was refused.

import { randomBytes } from 'node:crypto';
import type { IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';
import { QuorateError, UnusableGateway } from './errors.js';
import { chunks } from './http.js';
import type { Request } from './requests.js';

const [CONTINUATION, TEXT, CLOSE, PING, PONG] = [0, 1, 8, 9, 10];
/** In the first byte: the last frame of a message. In the second one: the payload is masked. */
const HIGH_BIT = 0x80;
/** These lengths say that the real one follows in 16 or 64 bits. */
const [LENGTH_16, LENGTH_64] = [126, 127];
const NORMAL_CLOSURE = Buffer.from([0x03, 0xe8]);

export class WebSocket {
  readonly #socket: Socket;
  #isClosing = false;

  static async open(send: (request: Request) => Promise<IncomingMessage>): Promise<WebSocket> {
    const key = randomBytes(16).toString('base64');
    const headers = { connection: 'upgrade', upgrade: 'websocket', 'sec-websocket-version': '13', 'sec-websocket-key': key };
    const response = await send({ method: 'GET', path: '/v1/ws', headers, isStream: true });
    if (response.statusCode === 101) return new WebSocket(response.socket);
    response.destroy();
    throw new UnusableGateway('the server has not accepted a WebSocket', { code: 'EPROTO' });
  }

  private constructor(socket: Socket) {
    this.#socket = socket.setNoDelay();
  }

  send(message: object): void {
    this.#write(TEXT, Buffer.from(JSON.stringify(message)));
  }

  get bytesRead(): number {
    return this.#socket.bytesRead;
  }

  /**
   * As `bytesRead`, but with the TLS record that is still arriving, which can take many seconds on
   * a narrow link. Node has no public property for that.
   */
  get bytesArrived(): number {
    const { _handle: tls } = this.#socket as { _handle?: { _parent?: { bytesRead?: number } } | null };
    return tls?._parent?.bytesRead ?? this.bytesRead;
  }

  ping(): void {
    this.#write(PING, Buffer.alloc(0));
  }

  /** Ends the connection in a way that the gateway does not take for a crash. */
  close(): void {
    this.#write(CLOSE, NORMAL_CLOSURE);
    this.#isClosing = true;
  }

  /** Makes `messages` throw. */
  abort(): void {
    this.#socket.destroy();
  }

  /** Throws when the connection ends. */
  async *messages<Message>(): AsyncGenerator<Message, void> {
    let fragments: Buffer[] = [];
    for await (const { opcode, isLast, payload } of frames(chunks<Buffer>(this.#socket))) {
      if (opcode === PING) this.#write(PONG, payload);
      if (opcode === CLOSE) {
        this.close();
        const message = `the gateway has closed the connection: ${payload.toString('utf8', 2) || 'no reason'}`;
        throw new QuorateError(message, { code: 'ECONNRESET', retryable: true });
      }
      if (opcode !== TEXT && opcode !== CONTINUATION) continue;
      fragments.push(payload);
      if (!isLast) continue;
      const whole = fragments.length === 1 ? payload : Buffer.concat(fragments);
      fragments = [];
      yield JSON.parse(whole.toString()) as Message;
    }
  }

  #write(opcode: number, payload: Buffer): void {
    if (this.#isClosing || !this.#socket.writable) return;
    const { length } = payload;
    const [short, extraBytes] = length < LENGTH_16 ? [length, 0] : length < 2 ** 16 ? [LENGTH_16, 2] : [LENGTH_64, 8];
    const extended = Buffer.alloc(8);
    extended.writeBigUInt64BE(BigInt(length));
    const mask = randomBytes(4);
    const masked = Buffer.allocUnsafe(length);
    for (let at = 0; at < length; at++) masked[at] = (payload[at] ?? 0) ^ (mask[at & 3] ?? 0);
    const head = Buffer.from([HIGH_BIT | opcode, HIGH_BIT | short]);
    this.#socket.write(Buffer.concat([head, extended.subarray(8 - extraBytes), mask, masked]));
  }
}

export async function* frames(
  source: AsyncIterable<Buffer>,
): AsyncGenerator<{ opcode: number; isLast: boolean; payload: Buffer }, void> {
  let [parts, received, needed] = [[] as Buffer[], 0, 2];
  for await (const chunk of source) {
    parts.push(chunk);
    received += chunk.length;
    // A large frame is copied once, and not once for each of its chunks.
    if (received < needed) continue;
    let bytes = Buffer.concat(parts);
    while (bytes.length >= (needed = 2)) {
      const short = bytes.readUInt8(1) & ~HIGH_BIT;
      const start = short === LENGTH_64 ? 10 : short === LENGTH_16 ? 4 : 2;
      if (bytes.length < (needed = start)) break;
      needed += short === LENGTH_64 ? Number(bytes.readBigUInt64BE(2)) : short === LENGTH_16 ? bytes.readUInt16BE(2) : short;
      if (bytes.length < needed) break;
      const first = bytes.readUInt8(0);
      yield { opcode: first & 0x0f, isLast: first >= HIGH_BIT, payload: bytes.subarray(start, needed) };
      bytes = bytes.subarray(needed);
    }
    [parts, received] = [[bytes], bytes.length];
  }
}
