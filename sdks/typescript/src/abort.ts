const callbacks = new WeakMap<AbortSignal, Set<() => void>>();

/**
 * Calls `callback` when `signal` aborts, and returns a function that unregisters it.
 *
 * Calls share one listener per signal. Node.js warns of a leak above ten listeners, and takes linear time to add each.
 */
export function onAbort(signal: AbortSignal | undefined, callback: () => void): () => void {
  if (!signal) return () => {};
  const registered = callbacks.get(signal) ?? new Set();
  if (!callbacks.has(signal)) {
    callbacks.set(signal, registered);
    signal.addEventListener("abort", notify);
  }
  registered.add(callback);
  return () => {
    // A timeout or composite signal is not garbage collected while it has a listener.
    if (!registered.delete(callback) || registered.size > 0) return;
    callbacks.delete(signal);
    signal.removeEventListener("abort", notify);
  };
}

function notify(this: AbortSignal): void {
  for (const callback of callbacks.get(this) ?? []) callback();
}
