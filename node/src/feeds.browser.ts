import { untilAbort } from './aborts.js';
import { openStream } from './event-stream.js';
import type { Feed, Wanted } from './feed.js';
import type { Attempt } from './gateways.js';
import { SharedSocket, SILENCE_MAX_MS } from './shared-socket.js';

/** How long new connections to a gateway are streams, after it could not carry them on a socket. */
const STREAMS_MS = 60_000;

interface GatewayState {
  socket?: SharedSocket;
  /** A time of `Date.now`. */
  streamsUntil: number;
}

/**
 * Connects the subscriptions of a page. They share a WebSocket, because a browser opens only six
 * other connections to a host. Streams take its place where it cannot be opened.
 */
export class Feeds {
  readonly #gateways = new Map<string, GatewayState>();

  opening(wanted: Wanted): Attempt<Feed> {
    return async (send, gateway, token, { signal, timeoutMs }) => {
      const state = this.#gateways.get(gateway) ?? { streamsUntil: 0 };
      this.#gateways.set(gateway, state);

      // On a WebSocket this would be a pattern, which cannot resume.
      for (let isSecond = false; !wanted.topic.includes('*') && Date.now() >= state.streamsUntil; isSecond = true) {
        const socket = socketOf(state, gateway, token, timeoutMs / 4);
        const leave = socket.use();
        try {
          if (await untilAbort(socket.opened, signal)) return await socket.subscribe(wanted, token, signal);
        } finally {
          leave();
        }

        // A browser does not say why a WebSocket has failed, but a stream throws the reason.
        const stream = await openStream(wanted, send);
        if (isSecond || socket.wasSilent) {
          state.streamsUntil = Date.now() + STREAMS_MS;
          return stream;
        }
        // The gateway may have started just now.
        stream.endOnAbort(AbortSignal.abort());
      }
      return openStream(wanted, send);
    };
  }
}

function socketOf(state: GatewayState, gateway: string, token: string | undefined, openMs: number): SharedSocket {
  const last = state.socket;
  if (last && !last.hasEnded) return last;

  // A page sees no part of a message, so a large one on a slow link looks like silence.
  const silenceMs = last?.mayHaveBeenSlow ? 2 * last.silenceMs : SILENCE_MAX_MS;
  return (state.socket = new SharedSocket(gateway, token, openMs, silenceMs));
}
