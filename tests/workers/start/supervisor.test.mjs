// What the supervisor of `starling start` does for an operator: commands, keys, signals, exit codes and readiness.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { readFileSync } from "node:fs";
import { describe, test } from "node:test";
import { starling } from "../../support/cluster.mjs";
import { saved } from "../../support/scratch.mjs";
import { Application } from "./harness.mjs";
import { edit, greeting, page, restart, service, site } from "./service.mjs";

const LISTEN = `server.listen(PORT, "127.0.0.1");`;

describe("commands", () => {
  test("find the application and its key from its folder, and others get no access", async (context) => {
    const app = await service(context, site("chat") + LISTEN);
    await app.serving();
    for (const words of [["trace"], ["top"], ["rooms"], ["sockets"], ["publish", "lobby", "said", "1"]]) {
      const { code, output } = await app.command(words);
      assert.equal(code, 0, output);
    }
    const status = await app.command(["status", "--port", app.port], { cwd: "/tmp" });
    assert.match(status.output, /adapter mode replace; the application has no adapter[^]*HEALTHY/);
    const link = new URL((await app.command(["console"])).output);
    const key = new URLSearchParams(link.hash.slice(1)).get("key");
    const call = async (headers) => (await fetch(`${link.origin}/api/trace`, { headers })).status;
    assert.deepEqual([await call(), await call({ authorization: `Bearer ${key}` })], [401, 200]);
    assert.ok(!app.output.includes(key));
  });

  test("--update-env does not guess an application", async (context) => {
    const stopped = await Application.create(context);
    const { code, output } = await stopped.command(["restart", "--update-env"]);
    assert.equal(code, 1);
    assert.match(output, /select one with --port or --admin/);
  });

  test("restart reports another port, and closes the previous one", async (context) => {
    const app = await service(context, site("one") + LISTEN);
    await app.serving();
    edit(app, `${site("two")} server.listen(PORT + 5, "127.0.0.1");`);
    assert.match(await restart(app), new RegExp(`listens on 127.0.0.1:${app.port + 5} instead of`));
    assert.deepEqual([await page(app.port), await page(app.port + 5)], ["ECONNREFUSED", "two"]);
  });
});

describe("the process", () => {
  test("gets the operator's signals, and its exit code is the command's", async (context) => {
    const handlers = `
      for (const name of ["SIGHUP", "SIGUSR2"]) process.on(name, () => log(name));
      process.on("SIGTERM", () => process.exit(7));`;
    const app = await service(context, site("chat") + handlers + LISTEN);
    await app.serving();
    for (const name of ["SIGHUP", "SIGUSR2"]) {
      app.child.kill(name);
      await app.until(() => app.log.includes(name));
    }
    assert.equal(await greeting(app), "chat as a worker");
    app.child.kill("SIGTERM");
    assert.equal(await app.exited, 7, app.output);
    assert.equal(await (await service(context, "process.exit(9)")).exited, 9);
  });

  test("has process.send only if the parent of starling has a channel, as without Starling", async (context) => {
    const source = `${site("chat")} server.listen(PORT, "127.0.0.1", () => (process.send ? process.send("ready") : log("no parent")));`;
    const alone = await service(context, source);
    await alone.until(() => alone.log.includes("no parent"));

    const managed = await Application.create(context);
    edit(managed, source);
    managed.write("manager.js", `
      const [program, ...words] = process.argv.slice(2), stdio = ["ignore", "inherit", "inherit", "ipc"];
      const child = require("child_process").spawn(program, words, { stdio }).on("message", (text) => console.log(">", text));
      process.stdin.resume().on("end", () => child.kill());`);
    await managed.start(["node", "server.js"], {}, { launcher: ["node", "manager.js"] }).serving();
    await managed.deploy("restart");
    await managed.until(() => managed.log.length === 2);
    managed.child.stdin.end();
    await managed.exited;
    assert.deepEqual(managed.log, ["ready", "ready"]);
  });

  test("finishes a slow response in its own shutdown", async (context) => {
    const source = `
      const server = require("http").createServer((_, response) => {
        log("request");
        process.once("SIGTERM", () => server.close() && setTimeout(() => response.end("report"), 5000));
      });
      greet(require("socket.io")(server), "chat");`;
    const app = await service(context, source + LISTEN);
    await app.serving();
    const response = page(app.port);
    await app.until(() => app.log.includes("request"));
    await app.stop();
    assert.equal(await response, "report");
  });

  test("finishes its shutdown after the shell that has started it has exited", async (context) => {
    const app = await Application.create(context);
    const shutdown = `process.once("SIGTERM", () => setTimeout(() => (log("saved"), process.exit()), 1000));`;
    edit(app, site("chat") + LISTEN + shutdown);
    const script = "env -u NODE_OPTIONS node server.js > server.log 2>&1; true";
    app.spawn([starling(), "start", "--", "sh", "-c", script], { PORT: app.port });
    await app.until(() => /as a stock server/.test(app.output));
    await app.stop();
    assert.match(readFileSync(`${app.folder}/server.log`, "utf8"), /saved/);
  });

  test("of an unknown server serves as stock, and cannot be reloaded", async (context) => {
    const app = await Application.create(context);
    edit(app, site("chat") + LISTEN);
    app.spawn([starling(), "start", "--", "env", "-u", "NODE_OPTIONS", "node", "server.js"], { PORT: app.port });
    await app.until(() => /as a stock server/.test(app.output));
    assert.equal(await greeting(app), "chat as stock");
    await app.until(async () => /serves as a stock server, because[^]*HEALTHY/.test((await app.command(["status"])).output));
    const { code, output } = await app.command(["reload"]);
    assert.equal(code, 1);
    assert.match(output, /needs a worker/);
  });
});

test("an application that tries to listen on the admin port is refused if that port needs no key", async (context) => {
  const app = await Application.create(context);
  edit(app, `${site("chat")} server.listen(PORT + 1, "127.0.0.1");`);
  assert.equal(await app.start(["node", "server.js"]).exited, 1);
  assert.match(app.output, /is Starling's admin port/);
});

describe("in a cluster", () => {
  /** Starts one instance for each source, with the same command. */
  async function instances(context, sources) {
    const apps = await Promise.all(sources.map(() => Application.create(context)));
    const key = saved(randomBytes(32).toString("hex"));
    return apps.map((app, index) => {
      edit(app, sources[index]);
      return app.start(["node", "server.js"], {
        STARLING_SERVER__LISTEN: `127.0.0.1:${app.port}`,
        STARLING_SERVER__HEALTH_PATH: "/healthz",
        STARLING_SERVER__UPSTREAM_WAIT: "200ms",
        STARLING_CLUSTER__NODE: `web-${index}`,
        STARLING_CLUSTER__KEY_FILE: key,
        STARLING_CLUSTER__MESH_LISTEN: `127.0.0.1:${app.port + 2}`,
        STARLING_CLUSTER__SEEDS: apps.map(({ port }) => `127.0.0.1:${port + 2}`).join(","),
      });
    });
  }

  /** Waits until two nodes each have links to this many workers. */
  const linked = (app, count) =>
    app.until(async () => {
      const { nodes } = await (await fetch(`${app.admin[1]}/api/workers`)).json();
      return nodes.filter(({ workers, waiting }) => workers.length === count && !waiting).length === 2;
    });

  test("an instance serves its own visitors, and shares its rooms", async (context) => {
    const relay = `io.on("connection", (socket) => socket.on("say", (text) => io.emit("said", text)));`;
    const apps = await instances(context, ["blue", "green"].map((name) => site(name) + relay + LISTEN));
    await Promise.all(apps.map((app) => app.serving()));
    await linked(apps[0], 2);
    const [blue, green] = apps.map((app) => Array.from({ length: 4 }, () => app.client()));
    await apps[0].until(() => [...blue, ...green].every(({ seen }) => seen.hello.length > 0));
    for (const [app, clients, name] of [[apps[0], blue, "blue"], [apps[1], green, "green"]]) {
      for (const { seen } of clients) assert.deepEqual([seen.hello, await page(app.port)], [[`${name} as a worker`], name]);
    }
    blue[0].emit("say", "hello");
    await apps[0].until(() => green.every(({ seen }) => seen.said.includes("hello")));
  });

  test("an instance whose application has never served fails its probes", async (context) => {
    const [good, broken] = await instances(context, [site("good") + LISTEN, "setInterval(() => {}, 1000)"]);
    await good.serving();
    await linked(good, 1);
    assert.match(await broken.page("/"), /^502/);
    assert.match(await broken.page("/healthz"), /^503/);
    assert.match(await good.page("/healthz"), /^200/);
  });
});
