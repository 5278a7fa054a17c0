// Intercepts the calls that an application's adapter makes to socket.io's base `Adapter`.
//
// Every adapter leaves the work for its own process's sockets to that class. A call through `super` ignores the
// instance, so the class itself is patched, in whichever copy of socket.io-adapter the application has.
//
// Invariant: the class behaves as before for every adapter without a diversion.

import type { Adapter } from "socket.io-adapter";
import { FAN_OUT_STEPS } from "../hosts/socket_io.js";

/** The methods that address sockets by their rooms. */
export const OPERATIONS = [
  "broadcast",
  "broadcastWithAck",
  "fetchSockets",
  "addSockets",
  "delSockets",
  "disconnectSockets",
] as const;
const MEMBERSHIP = ["addAll", "del", "delAll"] as const;
/** With its own version of one of these, an adapter may choose other recipients or bytes than a node would. */
const FAN_OUT = [...MEMBERSHIP, "socketRooms", ...FAN_OUT_STEPS];

type Name = (typeof OPERATIONS)[number] | (typeof MEMBERSHIP)[number];
type Method = (this: Adapter, ...args: unknown[]) => unknown;

/** Takes the place of the base class's methods for one adapter. `proceed` runs the original. */
export type Diversion = { [Key in Name]: (proceed: () => unknown, ...args: Parameters<Adapter[Key]>) => unknown };

const diversions = new WeakMap<Adapter, Diversion>();
const patched = new WeakSet<object>();

export function hasOwnFanOut(adapter: Adapter, base: object): boolean {
  return FAN_OUT.some((name) => Reflect.get(adapter, name) !== Reflect.get(base, name));
}

export function divert(adapter: Adapter, base: object, diversion: Diversion): void {
  diversions.set(adapter, diversion);
  if (patched.has(base)) return;
  patched.add(base);
  for (const name of [...MEMBERSHIP, ...OPERATIONS]) patch(base, name);
}

export function endDiversion(adapter: Adapter): void {
  diversions.delete(adapter);
}

function patch(base: Partial<Record<Name, Method>>, name: Name): void {
  const original = base[name];
  if (!original) return;
  base[name] = function (...args) {
    const diverted = diversions.get(this)?.[name] as Method | undefined;
    return diverted ? diverted.call(this, () => original.apply(this, args), ...args) : original.apply(this, args);
  };
}
