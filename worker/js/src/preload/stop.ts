// What a process does when `starling start` stops it. The supervisor chooses the steps, and sends the signal.
//
// A process that is settled finishes its running handlers, and gets the signal while its sockets are still connected,
// as it would without Starling. Any other process is drained first.

import cluster from "node:cluster";
import { subscribe } from "node:diagnostics_channel";
import type { Server as HttpServer, ServerResponse } from "node:http";
import type { Server as NetServer } from "node:net";
import { closeListener, sentHeadOf } from "../hosts/node.js";
import { setImmediate } from "../timers.js";
import { until } from "../wait.js";
import type { ControlHandler } from "./control.js";
import type { Run } from "./run.js";
import { beforeEnd, hasOwnHandler, STOP_SIGNALS } from "./stop_signal.js";

const EVENT_STREAM = /^content-type: *text\/event-stream/im;

interface Exchange {
  server: HttpServer;
  response: ServerResponse;
}

export class Stopper implements ControlHandler {
  readonly #run: Run;
  readonly #servers = new Set<NetServer>();
  readonly #responses = new Set<ServerResponse>();
  #isStopping = false;
  #hasSettled = false;

  constructor(run: Run) {
    this.#run = run;
    // A `request` listener would look like one of the application's.
    subscribe("http.server.request.start", (message) => this.#track(message as Exchange));
  }

  get isolates(): boolean {
    const { isPlain, takeover } = this.#run;
    return isPlain && takeover !== undefined && !takeover.options.resume;
  }

  get isPlain(): boolean {
    return this.isolates && !cluster.isWorker;
  }

  get handles(): boolean[] {
    return STOP_SIGNALS.map((signal) => !this.#run.takeover?.options.resume && hasOwnHandler(signal));
  }

  /** Makes a stop wait for the responses of a server that gets the node's requests. */
  watch(server: NetServer): void {
    this.#servers.add(server);
  }

  isolate(isOn: boolean): void {
    this.#run.takeover?.worker.isolate(isOn && this.isolates);
  }

  linger(isOn: boolean): void {
    this.#run.takeover?.worker.linger(isOn);
  }

  get load(): [clients: number, keys: number] {
    return this.#run.takeover?.worker.load ?? [0, 0];
  }

  expectClosures(isOn: boolean): void {
    this.#run.takeover?.worker.expectClosures(isOn);
  }

  async settle(responsesMs: number, needsHandler: boolean): Promise<boolean> {
    const worker = this.#run.takeover?.worker;
    const isDue = needsHandler ? hasOwnHandler("SIGTERM") : this.isPlain || this.handles.includes(true);
    if (!worker || !isDue) return false;
    await worker.flush();
    await this.#awaitResponses(responsesMs);
    await worker.settle();
    if (this.#hasSettled) return true;
    this.#hasSettled = true;
    for (const server of this.#servers) precedeClose(server, () => worker.drain(0));
    beforeEnd(() => {
      if (!this.#run.hasStopSignal) return;
      // The kernel would go on accepting requests that get no response.
      for (const server of this.#servers) closeListener(server);
      worker.storeSessionsAtExit();
    });
    return true;
  }

  /** The links stay open, because a response or the application's signal handler may still emit. */
  async drain(window: number, responsesMs: number): Promise<void> {
    const worker = this.#run.takeover?.worker;
    await worker?.drain(window);
    await this.#awaitResponses(responsesMs);
    await worker?.flush();
  }

  #track({ server, response }: Exchange): void {
    if (!this.#servers.has(server)) return;
    this.#responses.add(response);
    response.on("close", () => {
      this.#responses.delete(response);
      // The node would keep the connection for its next request, and so delay the server's `close` event.
      if (this.#isStopping && !server.listening) setImmediate(() => server.closeIdleConnections());
    });
  }

  async #awaitResponses(ms: number): Promise<void> {
    this.#isStopping = true;
    await until(() => [...this.#responses].every(isEventStream), ms);
  }
}

/** An event stream never ends, and its client reconnects. */
function isEventStream(response: ServerResponse): boolean {
  return response.req.headers.accept === "text/event-stream" || EVENT_STREAM.test(sentHeadOf(response));
}

/** Starts `work` when the application closes the server, whose `close` event and callback then wait for it. */
function precedeClose(server: NetServer, work: () => Promise<void>): void {
  const close = server.close.bind(server);
  const emit = server.emit.bind(server) as (event: string, ...args: unknown[]) => boolean;
  let done: Promise<void> | undefined;
  server.close = (callback) => {
    // The rest of the signal handler runs first, because it may still emit.
    done ??= new Promise((resolve) => setImmediate(resolve)).then(work);
    return close(callback);
  };
  server.emit = (event: string, ...args: unknown[]) => {
    if (event !== "close" || !done) return emit(event, ...args);
    void done.finally(() => setImmediate(() => emit(event, ...args)));
    return true;
  };
}
