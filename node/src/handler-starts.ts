import { setImmediate } from 'node:timers';
import { setImmediate as nextTurn } from 'node:timers/promises';

/** Handlers start in one turn of the event loop for this long, so that answers share writes. */
const SLICE_MS = 5;
/** Bounds the callbacks that find the time of their turn used up. */
const STARTS_PER_TURN = 64;
/** After handlers have blocked for this long, the wait for a receipt costs little beside it. */
const BLOCKED_MS = 100;

/**
 * Starts the handlers of a client so that their blocking does not add up: answers, messages, pongs
 * and signals get their turn in between.
 */
export class HandlerStarts {
  readonly #waiting: (() => void)[] = [];
  #isStarting = false;

  /** `published` resolves when the calls of `publish` so far have ended. */
  constructor(private readonly published: () => Promise<void>) {}

  /** Resolves when the caller may start a handler. */
  next(): Promise<void> {
    return new Promise((resolve) => {
      this.#waiting.push(resolve);
      if (!this.#isStarting) void this.#startAll();
    });
  }

  async #startAll(): Promise<void> {
    this.#isStarting = true;
    while (this.#waiting.length > 0) {
      const tookMs = await this.#startSome();
      if (tookMs >= BLOCKED_MS) await this.#catchUp(tookMs);
    }
    this.#isStarting = false;
  }

  /** Returns how long the handlers have kept the event loop. */
  async #startSome(): Promise<number> {
    let began: number | undefined;
    const elapsedMs = (): number => {
      began ??= performance.now();
      return performance.now() - began;
    };
    const start = (): void => {
      if (elapsedMs() < SLICE_MS) this.#waiting.shift()?.();
    };

    // Node runs all promise callbacks between two of these, so each sees the time of those before.
    for (let left = Math.min(this.#waiting.length, STARTS_PER_TURN); left > 0; left--) setImmediate(start);
    await nextTurn();
    return elapsedMs();
  }

  /** A request takes several turns. The limit keeps an unavailable topic from stopping all work. */
  async #catchUp(limitMs: number): Promise<void> {
    let timer: NodeJS.Timeout | undefined;
    await Promise.race([this.published(), new Promise((resolve) => (timer = setTimeout(resolve, limitMs)))]);
    clearTimeout(timer);

    await nextTurn();
  }
}
