// Observes a socket through a prototype between it and socket.io's own.

import type { Socket } from "socket.io";
import { connectionOf } from "../engine/connection.js";
import type { Group, Work } from "../engine/work.js";
import { hasAnyListeners, hasEventMiddleware, markSenders, overrideSteps, StockSteps } from "../hosts/socket_io.js";
import { performance } from "../timers.js";

/** For a socket that is resumable or recoverable. */
export interface SessionHooks {
  /** Called before the socket sends an ack to its client. */
  ack(socket: Socket): void;
  /** Runs `socket.emit`, which `proceed` calls. */
  emit(socket: Socket, args: [string, ...unknown[]], proceed: () => boolean): boolean;
  /** Runs the `disconnect` handlers and the clean-up, which `proceed` calls. */
  close(socket: Socket, reason: string, proceed: () => void): void;
}

const timingsOf = (socket: Socket) => connectionOf(socket).link.timings;
const workOf = (socket: Socket): Work => connectionOf(socket).work;

/** Returns the function that makes a socket's handlers and acks count as work of its connection, and adds `hooks`. */
export function hookSockets(hooks?: SessionHooks): (socket: Socket) => void {
  let prototype: Socket | undefined;
  return (socket) => {
    if (!prototype) {
      const base = Object.getPrototypeOf(socket) as Socket;
      prototype = Object.create(base) as Socket;
      addTracking(prototype, base, hooks);
      markSenders(prototype, base);
      if (hooks) addLifecycle(prototype, base, hooks);
    }
    Object.setPrototypeOf(socket, prototype);
  };
}

function addLifecycle(prototype: Socket, base: Socket, hooks: SessionHooks): void {
  const stock = new StockSteps(base);
  prototype.emit = function (...args: [string, ...unknown[]]) {
    return hooks.emit(this, args, () => base.emit.apply(this, args));
  };
  overrideSteps(prototype, {
    close(reason, description) {
      if (this.connected) hooks.close(this, reason, () => stock.close.call(this, reason, description));
    },
  });
}

function addTracking(prototype: Socket, base: Socket, hooks: SessionHooks | undefined): void {
  const stock = new StockSteps(base);
  prototype.on = function (event: string, listener: (...args: never[]) => void) {
    const result = base.on.call(this, event, listener as () => void);
    timingsOf(this)?.of(event, listener);
    return result;
  };
  overrideSteps(prototype, {
    receive(packet) {
      if (!hasAnyListeners(this)) return stock.receive.call(this, packet);
      const start = performance.now();
      stock.receive.call(this, packet);
      timingsOf(this)?.other.add(start);
    },
    createAck(id) {
      const [send, work] = [stock.createAck.call(this, id), workOf(this)];
      let group: Group | undefined = work.begin("ack");
      return (...args) => {
        work.end(group);
        group = undefined;
        hooks?.ack(this);
        send(...args);
      };
    },
    runMiddleware(event, done) {
      if (!hasEventMiddleware(this)) return stock.runMiddleware.call(this, event, done);
      const work = workOf(this);
      let group: Group | undefined = work.begin("delivery");
      const end = () => {
        work.end(group);
        group = undefined;
      };
      stock.runMiddleware.call(this, event, (error) => {
        try {
          done(error);
        } finally {
          // The handlers begin within `done` or in a tick that it has queued, depending on the release of socket.io.
          process.nextTick(end);
        }
      });
    },
    deliver(event, args) {
      if (!hasHandler(this, event)) timingsOf(this)?.noteUnhandled(event);
      workOf(this).emit(this, event, args);
    },
    announce(event, ...args) {
      if (event === "error") return stock.announce.call(this, event, ...args);
      workOf(this).emit(this, event, args);
      return true;
    },
  });
}

/** The package socketio-wildcard repeats each event under the name `*`. */
function hasHandler(socket: Socket, name: string): boolean {
  return socket.listenerCount(name) > 0 || hasAnyListeners(socket) || socket.listenerCount("*") > 0;
}
