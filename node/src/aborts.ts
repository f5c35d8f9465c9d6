const watched = new WeakMap<AbortSignal, { callbacks: Set<() => void>; listener: () => void }>();

/**
 * Calls `callback` at an abort, unless the returned function was called before. A signal gets one
 * listener, because adding one takes longer with each that it has.
 */
export function onAbort(signal: AbortSignal, callback: () => void): () => void {
  const known = watched.get(signal);
  const callbacks = known?.callbacks ?? new Set<() => void>();
  const listener = known?.listener ?? ((): void => callbacks.forEach((each) => each()));
  if (!known) {
    watched.set(signal, { callbacks, listener });
    signal.addEventListener('abort', listener);
  }
  callbacks.add(callback);
  return () => {
    if (!callbacks.delete(callback) || callbacks.size > 0) return;
    watched.delete(signal);
    signal.removeEventListener('abort', listener);
  };
}

/** Ends the wait for a promise that knows no signal. */
export function untilAbort<T>(promise: Promise<T>, signal: AbortSignal): Promise<T> {
  return new Promise((resolve, reject) => {
    const abort = (): void => reject(signal.reason as Error);
    if (signal.aborted) abort();
    void promise.then(resolve, reject).finally(onAbort(signal, abort));
  });
}
