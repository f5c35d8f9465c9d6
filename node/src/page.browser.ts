// Ends the connections of a page that the user leaves, or whose browser is offline.

import { Interruption } from './errors.js';

let current: AbortController | undefined;

/**
 * Aborted when the lasting connections have to end. A browser keeps those of a page that it may
 * show again, and notices no lost network on a connection that only receives.
 */
export function pageSignal(): AbortSignal {
  if (!current) {
    current = new AbortController();
    // A server that renders pages has no such events.
    if ('addEventListener' in globalThis) listen();
  }
  return current.signal;
}

function listen(): void {
  const end = (message: string): void => current?.abort(new Interruption(message, { code: 'ENETWORK', retryable: true }));
  const allow = (): void => {
    if (current?.signal.aborted) current = new AbortController();
  };

  addEventListener('pagehide', () => end('the page was left'));
  addEventListener('pageshow', allow);
  addEventListener('offline', () => {
    end('the browser is offline');
    // A gateway in the local network may still answer.
    allow();
  });
}
