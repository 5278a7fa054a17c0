// Puts a worker under the control of the supervisor of `starling start`, whether the preload or the application creates
// the worker.

import cluster from "node:cluster";
import type { Server as NetServer } from "node:net";
import type { Server } from "socket.io";
import type { AdapterOptions, AdapterUse } from "../adapter/mode.js";
import { exitWith, type Report, StarlingError, warningPrinter } from "../errors.js";
import type { WorkerOptions } from "../hosting.js";
import { setImmediate } from "../timers.js";
import type { StarlingOptions } from "../types.js";
import type { Worker } from "../worker.js";
import { Control } from "./control.js";
import { listenerOf, untilListener } from "./late_listener.js";
import { ADOPTED, settingsOf } from "./options.js";
import { hasAdapterPackage, isConfined } from "./reach.js";
import { Requests } from "./requests.js";
import { currentRun, type Run } from "./run.js";
import { ADAPTER, HAS_PEERS, ONE_PROCESS } from "./settings.js";
import { sideServerChecks } from "./side_server.js";
import { Stopper } from "./stop.js";
import { describeServer } from "./version.js";

const run = currentRun();
if (run) run.isPackageLoaded = true;

/** Creates a worker that the supervisor controls. Outside `starling start`, it only calls `build`. */
export function supervised(
  io: Server,
  given: StarlingOptions,
  build: (io: Server, options: StarlingOptions) => Worker,
): Worker {
  if (!run) return build(io, given);
  if (run.obstacle) throw new StarlingError("unsupported", `this process cannot be a worker, because ${run.obstacle}`);
  const warn = given.onWarning ?? warningPrinter();
  if (run.takeover) run.isPlain = false;
  if (run.takeover) return reuse(run.takeover, io, given, warn);
  const { STARLING_URL: url = "", STARLING_KEY: key, STARLING_RECOVER, STARLING_RESUME } = process.env;
  const options: WorkerOptions & AdapterOptions = {
    ...given,
    isSupervised: true,
    hosting: run.site,
    adapter: ADAPTER,
    hasPeers: HAS_PEERS,
    url,
    key,
    tls: undefined,
    recover: given.recover ?? STARLING_RECOVER === "1",
    resume: given.resume ?? STARLING_RESUME === "1",
    onWarning: (warning) => {
      if (warning.code !== "settings_differ" || !ADOPTED.test(warning.message)) warn(warning);
    },
  };
  const worker = build(io, options);
  run.takeover = { io, worker, options };
  // The processes that the application starts from now on are its jobs.
  delete process.env.STARLING_RUN;
  worker.adapters.watch((use) => {
    checkSessions(use, options, warn);
    if (!use.name || use.mode === "keep") return;
    run.isPlain = false;
    worker.isolate(false);
  });
  worker.adapters.watchStop(() => run.hasStopSignal === true);
  follow(run, io, worker);
  return worker;
}

/** Serves a call of the application that comes after the preload's. */
function reuse(first: NonNullable<Run["takeover"]>, io: Server, given: StarlingOptions, warn: Report): Worker {
  if (first.io !== io) {
    const message = "starling start serves one Socket.IO server, and this is a second one: make it a namespace";
    throw new StarlingError("unsupported", message);
  }
  const names = ["recover", "resume", "standby", "serveClients", "httpPort", "ready"] as const;
  const late = names.filter((name) => given[name] !== undefined && given[name] !== (first.options[name] ?? false));
  if (late.length > 0) {
    const message = `useStarling came too late for ${late.join(", ")}: call it before the HTTP server listens`;
    warn(new StarlingError("settings_differ", message));
  }
  return first.worker;
}

/** The nodes cannot replay what only the application's adapter has carried. */
function checkSessions({ mode, name }: AdapterUse, { recover, resume }: StarlingOptions, warn: Report): void {
  if (mode === "replace" || !(recover || resume)) return;
  const option = recover ? "recover" : "resume";
  if (mode === "listen") {
    const remedy = "move the jobs to Starling's Emitter, and then remove the adapter";
    warn(new StarlingError("unsupported", `${option} does not cover what arrives through ${name}: ${remedy}`));
  } else if (name) {
    exitWith(
      `${option} would lose events while the application's broadcasts go through ${name}. Start without --${option}, ` +
        "or leave the adapter first: give the instances STARLING_CLUSTER and STARLING_SECRET, deploy with " +
        "--adapter listen, and move the jobs. A single instance without jobs can use --adapter replace at once",
    );
  } else {
    exitWith(`${option} would lose events with --adapter keep. Start without --${option}, or use --adapter replace`);
  }
}

/**
 * Reports a problem to the supervisor if `--adapter auto` would keep an adapter that cannot reach the application's
 * other processes.
 */
async function checkReach({ mode, name }: AdapterUse, io: Server, requests: Requests): Promise<void> {
  if (!HAS_PEERS || ADAPTER !== "auto" || mode !== "keep" || !isConfined(io.sockets.adapter)) return;
  await requests.object(
    `the application's ${name ?? "adapter"} does not reach all its processes: pass --adapter listen to share rooms, ` +
      "which bypasses that class for broadcasts, or --adapter keep to leave them split",
  );
}

/** Announces the worker before it links, admits clients only once it listens, and drains it on request. */
function follow(run: Run, io: Server, worker: Worker): void {
  const { control: address, ports } = run;
  const stopper = new Stopper(run);
  const control = new Control(address, worker.id, stopper);
  run.takeover!.dismiss = () => control.close();
  if (HAS_PEERS || cluster.isWorker) worker.adapters.watchRoomReads(() => control.reportRoomRead());
  const requests = new Requests(address);
  const mayHaveSiblings = () => ONE_PROCESS && cluster.isWorker && worker.adapters.use.name === null;
  const announce = async () => {
    const [adapter, expects_adapter] = [worker.adapters.use, mayHaveSiblings() && hasAdapterPackage()];
    const accepted = control.announce({ settings: settingsOf(io), server: describeServer(io), adapter, expects_adapter });
    await Promise.all([accepted, requests.variables(), checkReach(adapter, io, requests)]);
  };
  let listening: Promise<void> | undefined;
  const noteServer = () => {
    const server = io.httpServer as NetServer | undefined;
    if (!server) return;
    const placed = ports.place(server).then(() => {
      stopper.watch(server);
      return announce();
    });
    // `start` reports this error, also if it occurs before that waits for the server.
    if (!listening) placed.catch(() => {});
    listening ??= placed;
  };
  const bind = io.bind.bind(io);
  io.bind = (engine) => {
    bind(engine);
    noteServer();
    return io;
  };
  noteServer();
  const start = worker.start.bind(worker);
  let started: Promise<void> | undefined;
  worker.adapters.watch(() => void (started && announce()));
  worker.start = (timeout, ready) =>
    (started ??= (async () => {
      await announce();
      control.reportHandlers();
      control.reportReceived(() => worker.adapters.arrivals.take());
      let setUp = () => {};
      // An application may attach its HTTP server directly after the call. One that has none by then serves no pages.
      const admitting = new Promise<void>((resolve) => (setUp = resolve)).then(async () => {
        await listening;
        await Promise.all([untilListener(io), sideServerChecks(), listening && mayHaveSiblings() && requests.admit()]);
        control.reportListener(() => listenerOf(io));
      });
      await start(timeout, Promise.all([ready, admitting])).catch((error: unknown) => {
        // The preload restores the stock server, which then runs the operations that have waited.
        if (!run.isStartingWorker) run.early?.linked(io);
        throw error;
      });
      run.early?.linked(io);
      setImmediate(setUp);
    })());
}
