import { onAbort } from './aborts.js';

/** Requests that begin at a time, and so connections that a burst of calls opens. */
const TURNS = 64;
/** A request that takes longer waits for something else than the gateway, and delays no other. */
const TURN_MS = 250;

/** Ends a turn. Does nothing if it has ended. */
type Release = () => void;

/** Limits how many requests work at a time. The others wait in the order of their arrival. */
export class Turns {
  #free = TURNS;
  readonly #waiters = new Set<() => void>();
  /**
   * Also yields the waiters that are added later. A new iterator would have to skip the deleted
   * ones.
   */
  readonly #next = this.#waiters.values();

  /** Undefined if `ms` have passed or the signal has aborted first. */
  take(ms: number, signal?: AbortSignal): Promise<Release | undefined> {
    if (this.#free > 0) return Promise.resolve(this.#begin());
    return new Promise((resolve) => {
      const end = (release?: Release): void => {
        clearTimeout(timer);
        unwatch?.();
        this.#waiters.delete(waiter);
        resolve(release);
      };
      const waiter = (): void => end(this.#begin());
      const timer = ms < Infinity ? setTimeout(end, Math.max(1, Math.ceil(ms))) : undefined;
      const unwatch = signal && onAbort(signal, end);
      this.#waiters.add(waiter);
    });
  }

  #begin(): Release {
    let hasEnded = false;
    const release = (): void => {
      if (hasEnded) return;
      hasEnded = true;
      clearTimeout(timer);
      this.#free++;
      if (this.#waiters.size > 0) this.#next.next().value?.();
    };
    const timer = setTimeout(release, TURN_MS);
    this.#free--;
    return release;
  }
}
