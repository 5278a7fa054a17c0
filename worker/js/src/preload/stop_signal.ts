// Notices the signals that stop a process, and whether the application handles them.
//
// Invariant: it adds no signal listener, because that would keep the signal from ending the process.

import { constants } from "node:os";
import { soon } from "../timers.js";

export const STOP_SIGNALS = ["SIGTERM", "SIGINT"] as const;
type StopSignal = (typeof STOP_SIGNALS)[number];

const isStopSignal = (name: unknown): name is StopSignal => STOP_SIGNALS.includes(name as StopSignal);

/** Calls `notify` before the application's listeners for SIGTERM and SIGINT, if those are added after this call. */
export function beforeStopSignal(notify: () => void): void {
  const emit = Reflect.get(process, "emit") as (this: unknown, ...args: unknown[]) => boolean;
  function value(this: unknown, ...args: unknown[]): boolean {
    if (isStopSignal(args[0])) notify();
    return emit.apply(this, args);
  }
  Object.defineProperty(process, "emit", { value, configurable: true, writable: true });
}

/** The listeners of the package signal-exit, which many libraries load, do not count: they only end the process. */
export function hasOwnHandler(signal: StopSignal): boolean {
  const emitters = [
    Reflect.get(process, "__signal_exit_emitter__"),
    Reflect.get(globalThis, Symbol.for("signal-exit emitter")),
  ] as ({ count?: number } | undefined)[];
  return process.listenerCount(signal) > emitters.reduce((sum, emitter) => sum + (emitter?.count ?? 0), 0);
}

/** Calls `notify` after a listener for SIGTERM or SIGINT has been added or removed. */
export function onHandlerChange(notify: () => void): void {
  const check = (name: unknown) => isStopSignal(name) && soon(notify);
  process.on("newListener", check).on("removeListener", check);
}

/** Calls `notify` before the process exits, or ends itself with a stop signal that no longer has a listener. */
export function beforeEnd(notify: () => void): void {
  const kill = process.kill.bind(process);
  process.on("exit", notify).kill = (pid, signal = "SIGTERM") => {
    const name = STOP_SIGNALS.find((it) => it === signal || constants.signals[it] === signal);
    if (pid === process.pid && name && process.listenerCount(name) === 0) notify();
    return kill(pid, signal);
  };
}
