// Decides what becomes of the application's adapter, now and whenever the application sets another one.

import type { Namespace, Server } from "socket.io";
import { StarlingError } from "../errors.js";
import type { WorkerOptions } from "../hosting.js";
import { isBuiltIn, namespacesOf, setAdapter } from "../hosts/socket_io.js";
import { copyListeners } from "../successor.js";
import { servePeers, type Services, StarlingAdapter } from "./adapter.js";
import { Arrivals } from "./arrivals.js";
import { Bypasses } from "./bypasses.js";
import { keepAdapter } from "./kept.js";
import { type AdapterOptions, type AdapterUse, modeOf } from "./mode.js";
import { closeReplaced, retire } from "./retired.js";
import { RoomReads } from "./room_reads.js";

type Factory = (namespace: Namespace) => unknown;

const TOO_LATE = "io.adapter(...) after useStarling would cut the application off from its clients: remove the call";

/** The adapters of every present and future namespace of one server. */
export class Adapters {
  readonly arrivals = new Arrivals();
  readonly #io: Server;
  readonly #services: Services;
  readonly #namespaces: Map<string, Namespace>;
  readonly #options: AdapterOptions;
  readonly #bypasses: Bypasses;
  /** socket.io's own `io.adapter`. */
  readonly #stock: (factory?: Factory) => unknown;
  readonly #watchers: ((use: AdapterUse) => void)[] = [];
  #roomReads: RoomReads | undefined;
  #use: AdapterUse;

  constructor(io: Server, services: Services, options: WorkerOptions & AdapterOptions) {
    this.#io = io;
    this.#services = services;
    this.#namespaces = namespacesOf(io);
    this.#options = options;
    this.#bypasses = new Bypasses(services.peers);
    this.#stock = io.adapter.bind(io) as (factory?: Factory) => unknown;
    const name = nameOf(io.sockets.adapter);
    this.#use = { mode: modeOf(options, name ? io.sockets.adapter : undefined), name };
    if (this.#use.mode === "replace") this.#replace();
    else for (const namespace of this.#namespaces.values()) this.#keep(namespace);
    if (name && !options.adapter) {
      const message = `Starling replaces the adapter ${name}: remove it from the application`;
      services.report(new StarlingError("adapter_replaced", message));
    }
    io.adapter = ((...args: Factory[]) => (args[0] ? this.#set(args[0]) : this.#stock())) as Server["adapter"];
    this.#followNamespaces();
    servePeers(services.peers, this.#namespaces);
  }

  get use(): AdapterUse {
    return this.#use;
  }

  /** Calls `watcher` now, and after each change. */
  watch(watcher: (use: AdapterUse) => void): void {
    this.#watchers.push(watcher);
    watcher(this.#use);
  }

  /** Calls `notify` once if an application without an adapter reads a room table although the nodes share its rooms. */
  watchRoomReads(notify: () => void): void {
    const isUnaware = () => this.#use.mode === "replace" && this.#use.name === null;
    if (!isUnaware()) return;
    this.#roomReads = new RoomReads(() => isUnaware() && notify());
    for (const { adapter } of this.#namespaces.values()) this.#roomReads.watch(adapter.rooms);
  }

  /** After the stop signal, a disconnect that names no room closes only this process's transports. */
  watchStop(hasSignal: () => boolean): void {
    const { stopDisconnects, engine } = this.#services;
    stopDisconnects.applyWhile(hasSignal);
    engine.replaceDisconnects(() => stopDisconnects.closesTransport);
  }

  workersChanged(added: string[]): void {
    this.#bypasses.workersChanged();
    if (this.#use.mode === "listen") this.#bypasses.notify(added);
  }

  #replace(): void {
    const services = this.#services;
    const previous = this.#current();
    this.#stock(function (namespace) {
      return new StarlingAdapter(namespace, services);
    });
    for (const { namespace, adapter } of previous) {
      copyListeners(adapter, namespace.adapter);
      closeReplaced(adapter, namespace.adapter);
      Object.assign(namespace.adapter, { rooms: adapter.rooms, sids: adapter.sids });
      retire(adapter, namespace.adapter);
    }
  }

  #keep(namespace: Namespace): void {
    const { mode } = this.#use;
    if (mode === "replace") return;
    keepAdapter(namespace, { mode, services: this.#services, arrivals: this.arrivals, bypasses: this.#bypasses });
  }

  /** An unmodified application may set its adapter at any time, such as when it has connected to Redis. */
  #set(factory: Factory): Server {
    if (!this.#options.adapter) throw new StarlingError("unsupported", TOO_LATE);
    if (factory === this.#stock()) return this.#io;
    if (this.#options.adapter === "replace") {
      this.#use = { mode: "replace", name: nameInFactory(factory) };
    } else {
      const previous = this.#current();
      this.#stock(factory);
      this.#use = { mode: modeOf(this.#options, this.#io.sockets.adapter), name: nameOf(this.#io.sockets.adapter) };
      for (const { namespace, adapter } of previous) {
        for (const [id, rooms] of adapter.sids) void namespace.adapter.addAll(id, rooms);
        if (!(adapter instanceof StarlingAdapter)) retire(adapter, namespace.adapter);
        this.#keep(namespace);
      }
      // This includes the sockets that are still in middleware.
      const sockets = Object.values(this.#services.engine.clients).flatMap((connection) => connection.sockets);
      for (const socket of sockets) setAdapter(socket, socket.nsp.adapter);
      this.workersChanged(this.#services.peers.ids);
    }
    for (const watcher of this.#watchers) watcher(this.#use);
    return this.#io;
  }

  /** A listener for `new_namespace` would run after those of the application, and would count as one of them. */
  #followNamespaces(): void {
    const set = this.#namespaces.set.bind(this.#namespaces);
    const value = (name: string, namespace: Namespace) => {
      this.#keep(namespace);
      if (this.#use.mode === "replace") this.#roomReads?.watch(namespace.adapter.rooms);
      return set(name, namespace);
    };
    Object.defineProperty(this.#namespaces, "set", { value, configurable: true });
  }

  #current(): { namespace: Namespace; adapter: Namespace["adapter"] }[] {
    return [...this.#namespaces.values()].map((namespace) => ({ namespace, adapter: namespace.adapter }));
  }
}

function nameOf(adapter: object): string | null {
  return isBuiltIn(adapter) ? null : adapter.constructor.name || "Adapter";
}

/** Calling the factory would subscribe. Those of the official adapters are unnamed functions around one `new`. */
function nameInFactory(factory: Factory): string {
  return /\bnew (\w+Adapter)\(/.exec(factory.toString())?.[1] ?? (factory.name || "Adapter");
}
