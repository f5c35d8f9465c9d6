// Notices that the program has not run for a while: a suspend, a stopped process or a blocked loop.

const CHECK_MS = 1_000;
/** The gateway ends a connection whose pong takes longer. */
const BLOCKED_MAX_MS = 30_000;

export class Pauses {
  #hasPaused = false;
  #ranAt = performance.now();
  /** The wall clock runs through a suspend. If it is set, that counts as a pause, which is harmless. */
  #ranAtDate = Date.now();
  readonly #timer = setInterval(() => this.#check(), CHECK_MS).unref();

  constructor(private readonly warn: (message: string) => void) {}

  /** Whether there was a pause since the last call. */
  take(): boolean {
    this.#check();
    const hasPaused = this.#hasPaused;
    this.#hasPaused = false;
    return hasPaused;
  }

  close(): void {
    clearInterval(this.#timer);
  }

  #check(): void {
    const [now, date] = [performance.now(), Date.now()];
    const blockedMs = now - this.#ranAt;
    this.#hasPaused ||= Math.max(blockedMs, date - this.#ranAtDate) > 2 * CHECK_MS;
    [this.#ranAt, this.#ranAtDate] = [now, date];
    if (blockedMs <= BLOCKED_MAX_MS + CHECK_MS) return;

    const risk = `after ${BLOCKED_MAX_MS / 1000} s the gateway may end the connection, and jobs run again`;
    this.warn(`the event loop was blocked for ${Math.floor(blockedMs / 1000)} s; ${risk}; move such work to a worker thread`);
  }
}
