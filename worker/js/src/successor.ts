// Keeps the application's references to a stock engine or adapter working after the worker has replaced it.

import type { EventEmitter } from "node:events";

const LISTENING = ["on", "once", "off", "addListener", "prependListener", "removeListener", "removeAllListeners"];

/** Makes these members of `retired`, and the methods that manage its listeners, those of `successor`. */
export function forwardTo(successor: object, retired: object, names: readonly string[]): void {
  for (const name of [...LISTENING, ...names]) {
    Object.defineProperty(retired, name, {
      configurable: true,
      get() {
        const member: unknown = Reflect.get(successor, name);
        return typeof member === "function" ? (member.bind(successor) as unknown) : member;
      },
      set: (value) => void Reflect.set(successor, name, value),
    });
  }
}

export function copyListeners(from: EventEmitter, to: EventEmitter): void {
  for (const event of from.eventNames()) {
    for (const listener of from.rawListeners(event)) to.on(event, listener as () => void);
  }
}
