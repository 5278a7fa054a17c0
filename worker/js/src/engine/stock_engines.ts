// Retires the engines that socket.io creates, one for each `io.attach`, and moves their settings to the worker's engine.
//
// Invariant: where the node listens in the place of one server, attaching a further one changes none of its checks.

import type { IncomingMessage, ServerResponse } from "node:http";
import type { Server } from "node:net";
import type { Duplex } from "node:stream";
import { isDeepStrictEqual } from "node:util";
import { type Report, StarlingError } from "../errors.js";
import type { Hosting } from "../hosting.js";
import {
  clientTableOf,
  detachClientTable,
  dropClients,
  middlewaresOf,
  redirectBoundHandlers,
  type StockEngine,
} from "../hosts/socket_io.js";
import { forwardTo } from "../successor.js";
import type { Engine } from "./engine.js";

/** The members that the HTTP server's listeners, and the application, may still use on a stock engine. */
export const FORWARDED =
  "clients clientsCount opts use generateId handleRequest handleUpgrade onWebTransportSession";
/** The options that decide which clients an engine admits. */
const CHECKS = ["allowRequest", "cors", "transports", "allowEIO3"] as const;

export class StockEngines {
  readonly #engine: Engine;
  readonly #hosting: Hosting | undefined;
  readonly #report: Report;
  #latest: StockEngine | undefined;

  constructor(engine: Engine, hosting: Hosting | undefined, report: Report) {
    this.#engine = engine;
    this.#hosting = hosting;
    this.#report = report;
  }

  add(stock: StockEngine, server: Server | undefined): void {
    const main = this.#hosting?.server;
    const hasPredecessor = main && server && this.#latest;
    this.#latest = stock;
    if (!hasPredecessor) return this.#retire(stock, server);
    if (!this.#hosting!.isClosed) return this.#addFurther(stock, server);
    // As on a stock server, the earlier middleware belongs to the earlier HTTP server.
    const earlier = this.#engine.middlewares.splice(0);
    const { allowRequest } = this.#engine.opts;
    if (main !== server) main.once("listening", () => this.#restoreChecks(earlier, allowRequest));
    this.#retire(stock, server);
  }

  /** Serves `io.engine.attach`. */
  attach(server: Server, options?: object): void {
    this.#latest!.attach(server, options);
  }

  /** The clients of a further server are relayed, and so pass the checks of the main one instead of their own. */
  #addFurther(stock: StockEngine, server: Server): void {
    const differing = CHECKS.filter((name) => !isDeepStrictEqual(stock.opts[name], this.#engine.opts[name]));
    if (differing.length === 0) {
      for (const name of ["handleRequest", "handleUpgrade"]) Reflect.set(stock, name, Reflect.get(this.#engine, name));
    } else {
      const message =
        `a further HTTP server refuses Socket.IO clients, because its ${differing.join(", ")} differs from the ` +
        "first one's. Pass the options to new Server, or attach all servers before the first one listens";
      this.#report(new StarlingError("unsupported", message));
      stock.handleRequest = (_: IncomingMessage, response: ServerResponse) => void response.writeHead(403).end();
      stock.handleUpgrade = (_: IncomingMessage, socket: Duplex) => void socket.destroy();
    }
    // The application may close the main server before this one listens.
    const succeed = () => {
      if (this.#hosting!.server !== server) return;
      server.off("listening", succeed);
      this.#retire(stock, server);
    };
    if (this.#hosting!.server !== server) server.prependListener("listening", succeed);
  }

  /** If the earlier server listens again, the clients of both must pass the checks of both. */
  #restoreChecks(middlewares: Engine["middlewares"], allowRequest: Engine["opts"]["allowRequest"]): void {
    this.#engine.middlewares.push(...middlewares);
    const { opts } = this.#engine;
    const later = opts.allowRequest;
    if (!allowRequest || !later || later === allowRequest) return;
    opts.allowRequest = (request, done) =>
      allowRequest(request, (message, isAllowed) => (isAllowed ? later(request, done) : done(message, false)));
  }

  /** Moves the application's settings to the worker's engine, and makes the stock engine stand for that. */
  #retire(stock: StockEngine, server: Server | undefined): void {
    const engine = this.#engine;
    Object.assign(engine.opts, stock.opts);
    engine.middlewares.unshift(...middlewaresOf(stock));
    if (Object.hasOwn(stock, "generateId")) engine.generateId = stock.generateId;
    for (const event of stock.eventNames()) {
      // The first listener for `connection` is socket.io's own.
      const listeners = stock.rawListeners(event).slice(event === "connection" ? 1 : 0);
      for (const listener of listeners) engine.on(event, listener as () => void);
    }
    stock.removeAllListeners();
    dropClients(stock);
    // The application may have kept the table of clients, or have bound the methods that take requests.
    Object.assign(engine, { clients: Object.assign(clientTableOf(stock), engine.clients) });
    redirectBoundHandlers(stock);
    // This event closes the stock engine, which must not close the worker's clients abruptly.
    server?.prependOnceListener("close", () => detachClientTable(stock));
    forwardTo(engine, stock, FORWARDED.split(" "));
  }
}
