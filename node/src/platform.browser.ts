// The functions of platform.ts for a web page.

export { sha1 } from './sha1.js';

/** A `Uint8Array` that a `Blob` accepts, in each version of TypeScript. */
export type Binary = ReturnType<typeof Uint8Array.of>;

const encoder = new TextEncoder();
// By default it would remove a byte-order mark from the start of a value.
const decoder = new TextDecoder('utf-8', { ignoreBOM: true });
/** Unlike `instanceof`, this also knows the objects of another frame. */
const tagOf = (value: unknown): string => Object.prototype.toString.call(value);

export const isDate = (value: unknown): value is Date => tagOf(value) === '[object Date]';
export const isUint8Array = (value: unknown): value is Uint8Array => tagOf(value) === '[object Uint8Array]';
export const inspect = (value: unknown): string => (typeof value === 'string' ? value : tagOf(value));

export const toBinary = (bytes: string | Uint8Array): Binary => (typeof bytes === 'string' ? encoder.encode(bytes) : Uint8Array.from(bytes));
export const toBase64 = (bytes: Uint8Array): string => btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(''));
export const fromHex = (text: string): Binary => Uint8Array.from(text.match(/../g) ?? [], (pair) => parseInt(pair, 16));
export const toHex = (bytes: Uint8Array): string => Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('');
export const toText = (bytes: Binary, start?: number, end?: number): string => decoder.decode(bytes.subarray(start, end));
export const byteLength = (text: string): number => encoder.encode(text).length;

export function concat(parts: Uint8Array[]): Binary {
  const whole = new Uint8Array(parts.reduce((sum, { length }) => sum + length, 0));
  let at = 0;
  for (const part of parts) {
    whole.set(part, at);
    at += part.length;
  }
  return whole;
}

/** As in Node, both alphabets count, and nothing is an error: the text may be part of any token. */
export function fromBase64(text: string): Binary {
  const digits = text.replaceAll('-', '+').replaceAll('_', '/').replace(/[^A-Za-z0-9+/]/g, '');
  return Uint8Array.from(atob(digits.length % 4 === 1 ? digits.slice(0, -1) : digits), (character) => character.charCodeAt(0));
}

/** `crypto.randomUUID` is missing in a page that was loaded without TLS. */
export function randomUUID(): string {
  return toHex(crypto.getRandomValues(new Uint8Array(15))).replace(/(.{8})(.{4})(.{3})(.{3})/, '$1-$2-4$3-8$4-');
}

/** In a hidden tab, a timer would take a second or more. */
export function nextTurn(): Promise<void> {
  const { port1, port2 } = new MessageChannel();
  return new Promise((resolve) => {
    port1.onmessage = (): void => {
      port1.close();
      resolve();
    };
    port2.postMessage(null);
  });
}

export function setRealTimeout(callback: () => void, ms: number): () => void {
  const timer = setTimeout(callback, ms);
  return () => clearTimeout(timer);
}

// A page has no uptime, no context of a caller, no limit of listeners, and no exit to report.
export const steadyMs = (): number => performance.now();
export const captureCaller = (): (<T>(work: () => T) => T) => (work) => work();
export const allowListeners: (signal: AbortSignal) => void = () => undefined;
export const onExit: (callback: () => void) => undefined = () => undefined;
export const setBackgroundTimeout = (callback: () => void, ms: number): number => setTimeout(callback, ms);

export const defaultGateways = (): string[] => [];
/** The proxy of a development server needs no TLS. */
export const PLAIN_HTTP_HOSTS = ['localhost', '127.0.0.1', '[::1]'];
export const NO_GATEWAY = 'no gateway: pass `gateways`';

export const printWarning = (message: string): void => console.warn(`QuorateWarning: ${message}`);
export const emitWarning = ({ message }: Error): void => printWarning(message);
