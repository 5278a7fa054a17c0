// The package's error type, and the default way to report problems that no caller awaits.

import { performance } from "./timers.js";

export type ErrorCode =
  | "unsupported"
  | "invalid_argument"
  | "link_refused"
  | "link_lost"
  | "node_unreachable"
  | "protocol_error"
  | "settings_differ"
  | "adapter_replaced"
  | "direct_connection"
  | "guard_skipped"
  | "limited_to_process"
  | "no_clients"
  | "overflow"
  | "volatile_dropped"
  | "publish_failed"
  | "request_failed"
  | "handler_failed"
  | "recovery_failed"
  | "data_not_saved"
  | "close_incomplete"
  | "readiness_failed";

/** Control characters, line and paragraph separators, and bidirectional overrides and isolates. */
const UNPRINTABLE = /[\p{Cc}\u2028-\u202e\u2066-\u2069]/gu;

/**
 * Escapes control characters, because a message can contain a client's text, such as a room name, which must not forge
 * a log line or control a terminal.
 */
function printable(text: string): string {
  return text.replace(UNPRINTABLE, (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

export class StarlingError extends Error {
  override readonly name = "StarlingError";

  constructor(
    readonly code: ErrorCode,
    message: string,
    options?: ErrorOptions,
  ) {
    super(printable(message), options);
  }
}

export type Report = (warning: StarlingError) => void;

const REPEAT_MS = 5000;

/** Reports through `process.emitWarning`. A message that repeats is printed once every few seconds. */
export function warningPrinter(): Report {
  let last = { message: "", at: 0 };
  return ({ code, message }) => {
    const at = performance.now();
    if (message === last.message && at - last.at < REPEAT_MS) return;
    last = { message, at };
    process.emitWarning(message, { type: "StarlingWarning", code });
  };
}

/** Ends a process that cannot serve. An application's handler for unhandled rejections must not keep it. */
export function exitWith(error: unknown): void {
  console.error(error);
  process.exit(1);
}

export function messageOf(error: unknown): string {
  if (error instanceof AggregateError) return error.errors.map(messageOf).join(", ");
  return error instanceof Error ? error.message : String(error);
}
