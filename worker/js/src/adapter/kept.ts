// Leaves the application's adapter as that of its namespace, with the worker's adapter behind it.
//
// The two share their tables. What the application's adapter delivers reaches only this process's sockets. In the mode
// `keep` it also carries the application's operations, and in `listen` the nodes do.

import type { Namespace } from "socket.io";
import type { Adapter, BroadcastOptions } from "socket.io-adapter";
import { StarlingError } from "../errors.js";
import { baseOf, observePeerEvents, optionsOf, ROOM_FILTER, useEncoderOf } from "../hosts/socket_io.js";
import { findAdapter, type Services, StarlingAdapter } from "./adapter.js";
import type { Arrivals } from "./arrivals.js";
import { type Diversion, divert, hasOwnFanOut, OPERATIONS } from "./base.js";
import type { Bypasses } from "./bypasses.js";

/** The methods that involve other processes. */
const SHARED = [
  ...OPERATIONS,
  "serverSideEmit",
  "serverCount",
  "allRooms",
  "persistSession",
  "restoreSession",
] as const;

type Method = (...args: unknown[]) => unknown;

export interface Keeping {
  mode: "keep" | "listen";
  services: Services;
  arrivals: Arrivals;
  bypasses: Bypasses;
}

/** Those whose `serverSideEmit` events are counted. A namespace can get several adapters in turn. */
const counted = new WeakSet<Namespace>();

export function keepAdapter(namespace: Namespace, keeping: Keeping): void {
  const { mode, services, arrivals } = keeping;
  const { adapter } = namespace;
  const base = baseOf(adapter);
  if (!base && mode === "listen") {
    const message = `${adapter.constructor.name} does not extend socket.io's Adapter: use --adapter keep or replace`;
    throw new StarlingError("unsupported", message);
  }
  const own = findAdapter(namespace) ?? new StarlingAdapter(namespace, services);
  // The worker may have replaced the server's parser.
  useEncoderOf(namespace.server, adapter);
  if (!base) return;
  Object.assign(own, { rooms: adapter.rooms, sids: adapter.sids, emit: adapter.emit.bind(adapter) });
  divert(adapter, base, diversionTo(own, hasOwnFanOut(adapter, base), keeping));
  for (const name of OPERATIONS) precede(adapter, name, () => arrivals.noteIssued());
  if (!counted.has(namespace)) observePeerEvents(namespace, () => arrivals.noteApplied());
  counted.add(namespace);
  if (mode === "listen") bypass(adapter, own, services);
  else guardRecovery(namespace, keeping.bypasses);
  if (mode === "keep") limitStopDisconnects(adapter, own, services);
}

function diversionTo(own: StarlingAdapter, ownFanOut: boolean, { mode, services, arrivals }: Keeping): Diversion {
  const count = (proceed: () => unknown) => {
    arrivals.noteApplied();
    return proceed();
  };
  // Only a broadcast that bypasses this process can overtake a join, so `await socket.join` otherwise need not wait.
  const ifShared = (applied: unknown) => (mode === "listen" || services.cluster.links.length > 1 ? applied : undefined);
  return {
    addAll: (_, id, rooms) => ifShared(own.addAll(id, rooms)),
    del: (_, id, room) => ifShared(own.del(id, room)),
    delAll: (_, id) => own.delAll(id),
    broadcast: (proceed, packet: Parameters<StarlingAdapter["deliver"]>[0], options) => {
      arrivals.noteApplied();
      // With connection state recovery, a `socket.emit` with an ack also arrives here.
      if (ownFanOut || packet.id !== undefined) proceed();
      else own.deliver(packet, options, mode === "listen" && services.sessions.hasRecovery);
    },
    broadcastWithAck: count,
    fetchSockets: count,
    addSockets: count,
    delSockets: count,
    disconnectSockets: (proceed) => services.stopDisconnects.runAsFinal(() => count(proceed)),
  };
}

/** Sends the application's operations through the nodes, except while the worker starts or after it has closed. */
function bypass(adapter: Adapter, own: StarlingAdapter, { cluster }: Services): void {
  for (const name of SHARED) {
    wrap(adapter, name, (original, args) =>
      cluster.isLinked || cluster.isKeeping ? (own[name] as Method)(...args) : original(...args),
    );
  }
  // The Redis adapter would skip a room without members here, but its broadcasts must be counted, and concern the
  // sessions that wait for their clients.
  wrap(adapter, ROOM_FILTER, () => true);
}

/** Keeps the application's adapter from carrying a stopping process's disconnects to the other processes. */
function limitStopDisconnects(adapter: Adapter, own: StarlingAdapter, { stopDisconnects }: Services): void {
  wrap(adapter, "disconnectSockets", (original, args) => {
    const [options, close] = args as Parameters<Adapter["disconnectSockets"]>;
    return stopDisconnects.covers(options) ? own.disconnectSockets(options, close) : original(...args);
  });
  wrap(adapter, "fetchSockets", (original, args) => {
    const options = args[0] as BroadcastOptions;
    if (!stopDisconnects.covers(options)) return original(...args);
    const noteResult = stopDisconnects.beginFetch(options);
    return (original(...args) as Promise<unknown[]>).then((sockets) => {
      noteResult(sockets);
      return sockets;
    });
  });
}

function guardRecovery({ adapter, server }: Namespace, bypasses: Bypasses): void {
  const duration = optionsOf(server).connectionStateRecovery?.maxDisconnectionDuration ?? 0;
  wrap(adapter, "restoreSession", (original, args) => (bypasses.existedWithin(duration) ? null : original(...args)));
}

function precede(target: object, name: string, action: () => void): void {
  wrap(target, name, (original, args) => {
    action();
    return original(...args);
  });
}

/** Overrides a method on this one object, if it has that method. */
function wrap(target: object, name: string, wrapper: (original: Method, args: unknown[]) => unknown): void {
  const original = (Reflect.get(target, name) as Method | undefined)?.bind(target);
  if (!original) return;
  const value: Method = (...args) => wrapper(original, args);
  Object.defineProperty(target, name, { value, configurable: true, writable: true });
}
