// Reports the application's uncaught exceptions to the nodes, with the event whose listener has failed.
//
// Invariants:
// - It only observes. Node.js prints the same error, calls the same listeners and exits with the same code.
// - A report has the error's class and never its message, which can contain users' data.

import { performance, setImmediate } from "../timers.js";

export interface ExceptionReport {
  error: string;
  /** Empty unless a listener has thrown the error, or an `async` one has rejected with it. */
  event: string;
  /** Whether the process ends now. */
  fatal: boolean;
  /** Whether another report counts it. */
  copy: boolean;
}

const CLASS_NAME = /^[\w$]{1,64}$/;
/** A node counts a STOP as a crash for this long after an exception. */
const CRASH_MS = 10_000;

/** The listeners that have failed in this turn of the event loop. Catching a throw would change Node.js's output. */
let thrownIn: string | undefined;
const rejectedIn = new Map<unknown, string>();
const receivers = new Set<(report: ExceptionReport) => void>();
let lastReport = -Infinity;

/** Whether the application may be stopping because of an uncaught exception. */
export function mayBeCrashing(): boolean {
  return performance.now() - lastReport < CRASH_MS;
}

/** Passes each report to `receiver`. Returns the function that stops that. */
export function watchExceptions(receiver: (report: ExceptionReport) => void): () => void {
  if (receivers.add(receiver).size === 1) process.on("uncaughtExceptionMonitor", reportUncaught);
  return () => {
    if (receivers.delete(receiver) && receivers.size === 0) process.off("uncaughtExceptionMonitor", reportUncaught);
  };
}

/** Records that a listener is ending with an exception. The innermost one counts. */
export function noteThrow(event: string): void {
  thrownIn ??= event;
  setImmediate(() => (thrownIn = undefined));
}

/** Records that the promise of an `async` listener is rejected. Nothing can handle that rejection. */
export function noteRejection(event: string, error: unknown): void {
  rejectedIn.set(error, event);
  setImmediate(() => rejectedIn.delete(error));
  // With such a listener, the rejection becomes an uncaught exception only if the listener throws it again.
  if (process.listenerCount("unhandledRejection") > 0) report(error, event, false);
}

function reportUncaught(error: unknown, origin: string): void {
  const isThrown = origin === "uncaughtException";
  const event = rejectedIn.get(error) ?? (isThrown ? thrownIn : undefined) ?? "";
  thrownIn = undefined;
  const isHandled = process.listenerCount("uncaughtException") > 0 || process.hasUncaughtExceptionCaptureCallback();
  report(error, event, !isHandled, isThrown && rejectedIn.has(error));
}

function report(error: unknown, event: string, fatal: boolean, isRepeated = false): void {
  lastReport = performance.now();
  for (const [index, receiver] of [...receivers].entries()) {
    receiver({ error: classOf(error), event, fatal, copy: isRepeated || index > 0 });
  }
}

function classOf(error: unknown): string {
  try {
    const { name } = (Object.getPrototypeOf(error) as object).constructor;
    return typeof name === "string" && CLASS_NAME.test(name) ? name : "exception";
  } catch {
    // Any value can be thrown.
    return "exception";
  }
}
