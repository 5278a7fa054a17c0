// Makes a server whose worker has failed before its first link a stock server again.
//
// The application has run meanwhile, so what it has given to the worker's engine and adapters moves to the stock ones.
//
// Invariant: the stock server refuses every client that the application's checks would refuse, or else `restore` throws.

import type { Namespace, Server } from "socket.io";
import type { Adapter } from "socket.io-adapter";
import { StarlingAdapter } from "../adapter/adapter.js";
import { endDiversion } from "../adapter/base.js";
import { retire } from "../adapter/retired.js";
import { FORWARDED } from "../engine/stock_engines.js";
import { StarlingError } from "../errors.js";
import { middlewaresOf, namespacesOf, type StockEngine, useEncoderOf } from "../hosts/socket_io.js";
import { copyListeners, forwardTo } from "../successor.js";
import { Checkpoint } from "./checkpoint.js";

const ENTANGLED = "the application has wrapped or attached the engine of a worker that has then failed to start";

export class Rollback {
  readonly #io: Server;
  readonly #checkpoint: Checkpoint;
  /** Set when the worker has been created. */
  #created: { entrances: unknown[]; generateId: unknown } | undefined;

  constructor(io: Server) {
    const namespaces = [...namespacesOf(io).values()].flatMap((namespace) => [namespace, namespace.adapter]);
    this.#io = io;
    this.#checkpoint = new Checkpoint([io, io.engine, io.httpServer, namespacesOf(io), ...namespaces]);
  }

  /** Runs the step that creates the worker. */
  record<T>(create: () => T): T {
    try {
      const worker = create();
      this.#created = { entrances: this.#entrances(), generateId: this.#io.engine.generateId };
      return worker;
    } finally {
      this.#checkpoint.seal();
    }
  }

  restore(): void {
    const [io, created] = [this.#io, this.#created];
    if (created && this.#entrances().some((it, index) => it !== created.entrances[index]))
      throw new StarlingError("unsupported", ENTANGLED);
    const engine = io.engine as StockEngine;
    const adapters = [...namespacesOf(io).values()].map((namespace) => [namespace, namespace.adapter] as const);
    this.#checkpoint.revert();
    if (created) this.#leaveEngine(engine);
    for (const [namespace, adapter] of adapters) {
      if (created && adapter instanceof StarlingAdapter) this.#leaveAdapter(namespace, adapter);
      endDiversion(namespace.adapter);
      useEncoderOf(io, namespace.adapter);
    }
  }

  /** The ways by which requests reach the server. A check that wraps one of the worker's cannot be moved. */
  #entrances(): unknown[] {
    return [this.#io.httpServer, this.#io.engine.handleRequest, this.#io.engine.handleUpgrade];
  }

  #leaveEngine(engine: StockEngine): void {
    const stock = this.#io.engine as StockEngine;
    Object.assign(stock.opts, engine.opts);
    middlewaresOf(stock).splice(0, Infinity, ...middlewaresOf(engine));
    if (engine.generateId !== this.#created!.generateId) stock.generateId = engine.generateId;
    copyListeners(engine, stock.removeAllListeners());
    forwardTo(stock, engine, FORWARDED.split(" "));
  }

  #leaveAdapter(namespace: Namespace, adapter: StarlingAdapter): void {
    // A namespace that the application has created meanwhile has never had a stock adapter.
    if (namespace.adapter === adapter)
      namespace.adapter = Reflect.construct(this.#io.adapter()!, [namespace]) as Adapter;
    copyListeners(adapter, namespace.adapter.removeAllListeners());
    retire(adapter, namespace.adapter);
  }
}
