// The connection to the supervisor of `starling start`. node/src/app/supervisor/control.md describes its lines.

import cluster from "node:cluster";
import { connect, type Socket } from "node:net";
import { createInterface } from "node:readline";
import type { AdapterUse } from "../adapter/mode.js";
import { exitWith } from "../errors.js";
import { onTick, tickCount } from "../link/ticks.js";
import type { Listener } from "./late_listener.js";
import type { Settings } from "./options.js";
import type { Run } from "./run.js";
import { onHandlerChange } from "./stop_signal.js";

/**
 * The revision of the control protocol that the worker announces. Without it, a supervisor of 0.8.0 omits the
 * second number of `drain`.
 */
const REVISION = 2;
const RECEIVED_TICKS = 4;

/** What the worker has found in the application. */
export interface Description {
  settings: Settings;
  server: string;
  adapter: AdapterUse;
  expects_adapter: boolean;
}

export interface ControlHandler {
  /** Whether the application was written for one process, and uses nothing of Starling. */
  readonly isPlain: boolean;
  /** Whether calling `isolate` limits this worker's broadcasts to its own clients. If false, it has no effect. */
  readonly isolates: boolean;
  /** For SIGTERM and for SIGINT, whether the application's handler is to get it while the clients are connected. */
  readonly handles: boolean[];
  readonly load: [clients: number, keys: number];
  isolate(isOn: boolean): void;
  linger(isOn: boolean): void;
  expectClosures(isOn: boolean): void;
  /** Resolves to true when the process is ready for its signal, or to false if it must be drained first. */
  settle(responsesMs: number, needsHandler: boolean): Promise<boolean>;
  drain(window: number, responsesMs: number): Promise<void>;
}

const killProcess = () => process.kill(process.pid, "SIGKILL");

export class Control {
  readonly #handler: ControlHandler;
  readonly #socket: Socket;
  readonly #identity: { token: string; worker: string; pid: number | undefined };
  /** The announcements that the supervisor has not accepted yet, oldest first. */
  readonly #waiting: (() => void)[] = [];
  #stopLoadReports: (() => void) | undefined;

  constructor({ port, token }: Run["control"], worker: string, handler: ControlHandler) {
    this.#handler = handler;
    // The primary of a cluster would replace a process that got the signal alone.
    this.#identity = { token, worker, pid: cluster.isWorker ? undefined : process.pid };
    const socket = (this.#socket = connect(port, "127.0.0.1"));
    createInterface(socket)
      .on("line", (line) => {
        const [verb, ...words] = line.split(" ");
        const [first = 0, second = 0] = words.map(Number);
        const reply = (text: string) => socket.write(`${text}\n`);
        if (verb === "accepted") this.#waiting.shift()?.();
        if (verb === "refused") exitWith(words.join(" "));
        if (verb === "isolate") handler.isolate(first === 1);
        if (verb === "linger") this.#linger(first === 1);
        if (verb === "leaving") handler.expectClosures(first === 1);
        if (verb === "settle") void handler.settle(first, second === 1).then((is) => reply(is ? "settled" : "declined"));
        if (verb === "drain") void handler.drain(first, second).finally(() => reply("drained"));
        if (this.#waiting.length === 0) socket.unref();
      })
      .on("error", () => {});
    // The supervisor is gone. Its guard kills the process group, but this process may have left that.
    socket.on("error", () => {}).on("close", killProcess);
  }

  /** Ends the connection of a worker whose process goes on. */
  close(): void {
    this.#socket.off("close", killProcess).end();
  }

  /** Reports which stop signals the application handles, now and on each change. */
  reportHandlers(): void {
    const report = () => this.#socket.write(`handles ${this.#handler.handles.map(Number).join(" ")}\n`);
    onHandlerChange(report);
    report();
  }

  reportRoomRead(): void {
    this.#socket.write("reads adapter.rooms\n");
  }

  /** Reports which namespace has a `connection` listener, now and on each change, until the main namespace has one. */
  reportListener(find: () => Listener): void {
    let reported: Listener | undefined;
    const report = () => {
      const found = find();
      if (found !== reported) this.#socket.write(`listener ${(reported = found)}\n`);
      if (found === "/") stop();
    };
    const stop = onTick(report);
    this.#socket.once("close", stop);
    report();
  }

  /** Reports regularly how many operations have arrived through the application's adapter. */
  reportReceived(take: () => number): void {
    const stop = onTick(() => {
      const count = tickCount() % RECEIVED_TICKS === 0 ? take() : 0;
      if (count > 0) this.#socket.write(`received ${count}\n`);
    });
    this.#socket.once("close", stop);
  }

  /** Resolves when the node has adopted the settings. */
  announce(description: Description): Promise<void> {
    const { isPlain: plain, isolates } = this.#handler;
    const announcement = { ...this.#identity, revision: REVISION, plain, isolates, lingers: true, ...description };
    this.#socket.ref().write(`${JSON.stringify(announcement)}\n`);
    return new Promise((resolve) => this.#waiting.push(resolve));
  }

  /**
   * Starts or ends lingering, in which an outgoing worker finishes serving its clients. Meanwhile it reports its
   * numbers of clients and of `workers.route_by` keys to the supervisor, at once and on each change.
   */
  #linger(isOn: boolean): void {
    let reported: string | undefined;
    const report = () => {
      const load = this.#handler.load.join(" ");
      if (load !== reported) this.#socket.write(`lingering ${(reported = load)}\n`);
    };
    this.#handler.linger(isOn);
    this.#stopLoadReports?.();
    this.#stopLoadReports = isOn ? onTick(report) : undefined;
    if (isOn) report();
  }
}
