// Binds the worker's engine to a server, and retires the stock engine, whether it is attached earlier or later.

import type { EventEmitter } from "node:events";
import type { ServerResponse } from "node:http";
import type { Duplex } from "node:stream";
import type { Server, ServerOptions } from "socket.io";
import { type Report, StarlingError } from "../errors.js";
import type { Engine } from "./engine.js";
import type { Middleware } from "./handshake.js";

interface StockEngine extends EventEmitter {
  opts: Partial<ServerOptions>;
  middlewares: Middleware[];
  clients: Record<string, { close(discard: boolean): void }>;
  generateId: Engine["generateId"];
}

const DIRECT = "This application runs behind Starling: clients must connect to a node's client port";

/** Throws for an engine that is not one of Engine.IO, such as Bun's, whose options and hooks have other meanings. */
export function checkEngine(engine: unknown): void {
  if (!engine || Array.isArray((engine as Partial<StockEngine>).middlewares)) return;
  const remedy = "remove io.bind(engine), and pass the engine's options, such as allowRequest, to new Server";
  throw new StarlingError("unsupported", `Starling replaces the server's engine: ${remedy}`);
}

/** Calls `reconfigured` when a later `io.attach` has brought new options. */
export function bindEngine(io: Server, engine: Engine, report: Report, reconfigured: () => void): void {
  if (io.engine) retire(io.engine as unknown as StockEngine, engine, report);
  io.bind(engine as never);
  io.bind = (stock: unknown) => {
    checkEngine(stock);
    retire(stock as StockEngine, engine, report);
    reconfigured();
    return io;
  };
  const unsupported = (call: string) => () => {
    throw new StarlingError("unsupported", `remove ${call}. ${DIRECT}`);
  };
  io.attachApp = unsupported("io.attachApp");
  // An application that routes requests itself calls these for a client, so they must not throw.
  const refusing =
    <Args extends unknown[]>(end: (...args: Args) => unknown) =>
    (...args: Args) => {
      reportDirect(report);
      end(...args);
    };
  Object.assign(engine, {
    attach: unsupported("io.engine.attach"),
    handleRequest: refusing((_request: unknown, response: ServerResponse) => response.writeHead(403).end(DIRECT)),
    handleUpgrade: refusing((_request: unknown, socket: Duplex) => socket.destroy()),
    onWebTransportSession: refusing((session: { close(): void }) => session.close()),
  });
}

function reportDirect(report: Report): void {
  report(
    new StarlingError("direct_connection", `a client connected to the worker's own port and was refused. ${DIRECT}`),
  );
}

/**
 * Moves the application's settings to the worker's engine. Direct clients would miss all broadcasts, so they are
 * refused.
 */
function retire(stock: StockEngine, engine: Engine, report: Report): void {
  Object.assign(engine.opts, stock.opts);
  engine.middlewares.unshift(...stock.middlewares);
  if (Object.hasOwn(stock, "generateId")) engine.generateId = stock.generateId;
  for (const event of stock.eventNames()) {
    // The first listener for `connection` is socket.io's own.
    const listeners = stock.rawListeners(event).slice(event === "connection" ? 1 : 0);
    for (const listener of listeners) engine.on(event, listener as () => void);
  }
  stock.removeAllListeners();
  stock.opts.allowRequest = (_request, callback) => {
    reportDirect(report);
    callback(DIRECT, false);
  };
  for (const client of Object.values(stock.clients)) client.close(true);
}
