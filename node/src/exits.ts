const callbacks = new Set<() => void>();
const listener = (): void => callbacks.forEach((each) => each());

/**
 * Calls `callback` when the process exits, unless the returned function was called before. All
 * clients share one listener, because Node warns of more than ten.
 */
export function onExit(callback: () => void): () => void {
  if (callbacks.size === 0) process.on('exit', listener);
  callbacks.add(callback);

  return () => {
    if (callbacks.delete(callback) && callbacks.size === 0) process.off('exit', listener);
  };
}
