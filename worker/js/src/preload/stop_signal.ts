// Notices the signals that stop a process.
//
// Invariant: it adds no signal listener, because that would keep the signal from ending the process.

/** Calls `notify` before the application's listeners for SIGTERM and SIGINT, if those are added after this call. */
export function beforeStopSignal(notify: () => void): void {
  const emit = Reflect.get(process, "emit") as (this: unknown, ...args: unknown[]) => boolean;
  function value(this: unknown, ...args: unknown[]): boolean {
    if (args[0] === "SIGTERM" || args[0] === "SIGINT") notify();
    return emit.apply(this, args);
  }
  Object.defineProperty(process, "emit", { value, configurable: true, writable: true });
}
