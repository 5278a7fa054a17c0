// Observes a socket that is resumable or recoverable, through a prototype between it and socket.io's own.

import type { Socket } from "socket.io";
import type { SocketInternals } from "../internals.js";
import { ACK_MS, type Group, Work } from "./work.js";

export interface SocketHooks {
  /** Runs `socket.emit`, which `proceed` calls. */
  emit(socket: Socket, args: [string, ...unknown[]], proceed: () => boolean): boolean;
  /** Runs the `disconnect` handlers and the clean-up, which `proceed` calls. */
  close(socket: Socket, reason: string, proceed: () => void): void;
}

const WORK = Symbol("work");
type Hooked = SocketInternals & Pick<Socket, "connected" | "emit"> & { [WORK]: Work };

const outer = (socket: Hooked) => socket as unknown as Socket;

/** Undefined for a socket without hooks. */
export function workOf(socket: Socket): Work | undefined {
  return (socket as unknown as Partial<Hooked>)[WORK];
}

/** Returns the function that adds the hooks to a socket. With `tracksWork`, its handlers and acks count as work. */
export function hookSockets(hooks: SocketHooks, tracksWork: boolean): (socket: Socket) => void {
  let prototype: object | undefined;
  return (socket) => {
    const base = Object.getPrototypeOf(socket) as Hooked;
    prototype ??= Object.assign(
      Object.create(base) as object,
      lifecycle(base, hooks),
      tracksWork ? tracking(base) : {},
    );
    // In the other order, V8 reads the socket's properties more slowly.
    (socket as unknown as Hooked)[WORK] = new Work();
    Object.setPrototypeOf(socket, prototype);
  };
}

function lifecycle(base: Hooked, hooks: SocketHooks): Partial<Hooked> & ThisType<Hooked> {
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
    ack(id) {
      const send = base.ack.call(this, id);
      let group: Group | undefined = this[WORK].begin(ACK_MS);
      return (...args) => {
        this[WORK].end(group);
        group = undefined;
        send(...args);
      };
    },
    dispatch(event) {
      if (this.fns.length === 0) return process.nextTick(runHandlers, this, event);
      let group: Group | undefined = this[WORK].begin();
      this.run(event, (error) =>
        process.nextTick(() => {
          this[WORK].end(group);
          group = undefined;
          if (error) this._onerror(error);
          else runHandlers(this, event);
        }),
      );
    },
  };
}

function runHandlers(socket: Hooked, event: unknown[]): void {
  if (socket.connected) socket[WORK].emit(outer(socket), event[0] as string, event.slice(1));
}
