// Observes a socket through a prototype between it and socket.io's own.

import type { Socket } from "socket.io";
import { connectionOf } from "../engine/connection.js";
import type { Group, Work } from "../engine/work.js";
import type { SocketInternals } from "../internals.js";
import { performance } from "../timers.js";

/** For a socket that is resumable or recoverable. */
export interface SessionHooks {
  /** Runs `socket.emit`, which `proceed` calls. */
  emit(socket: Socket, args: [string, ...unknown[]], proceed: () => boolean): boolean;
  /** Runs the `disconnect` handlers and the clean-up, which `proceed` calls. */
  close(socket: Socket, reason: string, proceed: () => void): void;
}

type Hooked = SocketInternals &
  Pick<Socket, "connected" | "emit"> & { on(event: unknown, listener: object): unknown };

const outer = (socket: Hooked) => socket as unknown as Socket;
const timingsOf = (socket: Hooked) => connectionOf(outer(socket)).link.timings;
const workOf = (socket: Hooked): Work => connectionOf(outer(socket)).work;

/** Returns the function that makes a socket's handlers and acks count as work of its connection, and adds `hooks`. */
export function hookSockets(hooks?: SessionHooks): (socket: Socket) => void {
  let prototype: object | undefined;
  return (socket) => {
    const base = Object.getPrototypeOf(socket) as Hooked;
    prototype ??= Object.assign(Object.create(base) as object, tracking(base), hooks && lifecycle(base, hooks));
    Object.setPrototypeOf(socket, prototype);
  };
}

function lifecycle(base: Hooked, hooks: SessionHooks): Partial<Hooked> & ThisType<Hooked> {
  return {
    emit(...args: [string, ...unknown[]]) {
      return hooks.emit(outer(this), args, () => base.emit.apply(this, args));
    },
    _onclose(reason, description) {
      if (this.connected) hooks.close(outer(this), reason, () => base._onclose.call(this, reason, description));
    },
  };
}

function tracking(base: Hooked): Partial<Hooked> & ThisType<Hooked> {
  return {
    on(event, listener) {
      const result = base.on.call(this, event, listener);
      timingsOf(this)?.of(event, listener);
      return result;
    },
    onevent(packet) {
      if (!this._anyListeners?.length) return base.onevent.call(this, packet);
      const start = performance.now();
      base.onevent.call(this, packet);
      timingsOf(this)?.other.add(start);
    },
    ack(id) {
      const [send, work] = [base.ack.call(this, id), workOf(this)];
      let group: Group | undefined = work.begin("ack");
      return (...args) => {
        work.end(group);
        group = undefined;
        send(...args);
      };
    },
    dispatch(event) {
      if (this.fns.length === 0) return process.nextTick(runHandlers, this, event);
      let group: Group | undefined = workOf(this).begin("delivery");
      this.run(event, (error) =>
        process.nextTick(() => {
          workOf(this).end(group);
          group = undefined;
          if (error) this._onerror(error);
          else runHandlers(this, event);
        }),
      );
    },
    emitReserved(event, ...args) {
      if (event === "error") return base.emitReserved.call(this, event, ...args);
      workOf(this).emit(outer(this), event, args);
      return true;
    },
  };
}

function runHandlers(socket: Hooked, event: unknown[]): void {
  if (!socket.connected) return;
  const name = event[0] as string;
  if (!hasHandler(socket, name)) timingsOf(socket)?.noteUnhandled(name);
  workOf(socket).emit(outer(socket), name, event.slice(1));
}

/** The package socketio-wildcard repeats each event under the name `*`. */
function hasHandler(socket: Hooked, name: string): boolean {
  const emitter = outer(socket);
  return emitter.listenerCount(name) > 0 || Boolean(socket._anyListeners?.length) || emitter.listenerCount("*") > 0;
}
