// Runs `examples/redis-feed` as three instances with the commands of its README, and checks what the README promises.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { cpSync, readFileSync, rmSync, symlinkSync } from "node:fs";
import { delimiter, dirname, join } from "node:path";
import { describe, test } from "node:test";
import { promisify } from "node:util";
import { createClient } from "redis";
import { io } from "socket.io-client";
import { visit } from "../apps/users/browser.mjs";
import { starling } from "../support/cluster.mjs";
import { Application } from "../workers/start/harness.mjs";
import { pathOf } from "./example.mjs";

const FOLDER = pathOf("../../examples/redis-feed");
const read = (/** @type {string} */ name) => readFileSync(join(FOLDER, name), "utf8");
const [SETUP, START, PUBLISH, START_SUBSCRIBER, PUBLISH_TO_SUBSCRIBER] = [...read("README.md").matchAll(/^```sh\n([^]*?)^```$/gm)].map(([, block]) => block);
const PATH = [dirname(starling()), process.env.PATH].join(delimiter);
const numbers = (/** @type {number} */ from, /** @type {number} */ to) => Array.from({ length: to - from }, (_, index) => from + index);

/** Runs commands that must succeed. */
const shell = (/** @type {string} */ commands, /** @type {string} */ cwd) => promisify(execFile)("sh", ["-ec", commands], { cwd });

/** A copy of the example with the pinned packages, in which the ports 3000 to 3099 begin at `base` instead. */
function install(/** @type {Application} */ app, /** @type {number} */ base) {
  for (const name of ["package.json", "server.js", "subscriber.js", "starling.toml", "public"]) cpSync(join(FOLDER, name), join(app.folder, name), { recursive: true });
  app.write("instance.sh", read("instance.sh").replace(/\b30(?=\d\d|\$)/g, String(base / 100)));
  for (const name of Object.keys(JSON.parse(read("package.json")).dependencies)) {
    const link = join(app.folder, "node_modules", name);
    rmSync(link, { force: true });
    symlinkSync(pathOf(`node_modules/${name}`), link);
  }
}

/**
 * Starts Redis and three instances, and waits until all serve and the bridge reads.
 *
 * @param {import("node:test").TestContext} t
 * @param {string} command The README's command for instance 1.
 */
async function startCluster(t, command) {
  const sockets = [];
  t.after(() => sockets.forEach((socket) => socket.disconnect()));
  const [server, ...instances] = await Promise.all(numbers(0, 4).map(() => Application.create()));
  const [base, redisUrl] = [server.port - 1, `redis://127.0.0.1:${server.port}`];
  const redis = createClient({ url: redisUrl });
  t.after(() => {
    if (redis.isOpen) redis.destroy();
    return Promise.all([server, ...instances].map((app) => app.kill()));
  });
  server.spawn(["redis-server", "--bind", "127.0.0.1", "--port", server.port, "--save", ""]);
  await server.until(() => server.output.includes("Ready to accept connections"));
  await redis.connect();

  await shell(SETUP.replace("npm install\n", ""), server.folder);
  for (const [index, app] of instances.entries()) {
    install(app, base);
    cpSync(join(server.folder, "cluster.secret"), join(app.folder, "cluster.secret"));
    app.url = `http://127.0.0.1:${base + 10 * (index + 1)}`;
    const variables = { PATH, REDIS_URL: redisUrl, STARLING_BRIDGE__REDIS__URL: redisUrl, STARLING_SERVER__ADMIN_LISTEN: `127.0.0.1:${app.port + 1}` };
    app.spawn(["sh", "-c", `exec ${command.replace("instance.sh 1", `instance.sh ${index + 1}`)}`], variables);
  }
  const until = (/** @type {() => unknown} */ holds) => instances[0].until(holds);
  const leads = async (/** @type {Application} */ app) => /^starling_bridge_leads 1$/m.test(await (await fetch(`${app.admin[1]}/metrics`)).text());
  await Promise.all(instances.map((app) => app.serving()));
  assert.ok((await redis.pubSubNumSub("feed")).feed > 0, "the bridge must read before an instance serves");
  await until(async () => (await Promise.all(instances.map(leads))).filter(Boolean).length === 1);

  /** Publishes as the backend does. */
  const publish = (/** @type {string} */ to, /** @type {string} */ channel, /** @type {string} */ event, /** @type {unknown} */ data) =>
    redis.publish(to, JSON.stringify({ channel, event, data }));

  /** Connects a client with the default options to each instance, and waits until it is in the room. */
  async function connect(/** @type {string} */ channel) {
    const clients = instances.map((app) => {
      const client = { comment: [], score: [], probe: [], end: [] };
      sockets.push(io(app.url, { auth: { channel } }).onAny((event, data) => client[event].push(data)));
      return client;
    });
    await until(async () => (await publish("feed", channel, "probe", null)) && clients.every(({ probe }) => probe.length > 0));
    return clients;
  }

  /**
   * Publishes an `end` event, and waits until each client has `copies` of it, so that no earlier event is still under
   * way.
   */
  async function settle(/** @type {{end: unknown[]}[]} */ clients, /** @type {string} */ to, /** @type {string} */ channel, copies = 1) {
    await publish(to, channel, "end", to);
    await until(() => clients.every(({ end }) => end.filter((from) => from === to).length >= copies));
  }

  return {
    instances,
    until,
    publish,
    connect,
    settle,
    run: (/** @type {string} */ commands) => shell(commands.replaceAll("redis-cli", `redis-cli -u ${redisUrl}`), server.folder),
    subscribers: async (/** @type {string} */ name) => (await redis.pubSubNumSub(name))[name],
  };
}

describe("the example redis-feed", { concurrency: 2 }, () => {
  test("each instance delivers each event once and in order, and a late client receives the earlier ones", async (t) => {
    const { instances, until, publish, connect, settle, run } = await startCluster(t, START);
    const early = await connect("match");
    await run(PUBLISH);
    for (const number of numbers(0, 50)) await publish("feed", "match", "comment", number);
    await publish("feed", "other", "comment", "for another room");
    const comments = ["Kick-off", "Goal", ...numbers(0, 50)];
    await until(() => early.every(({ comment }) => comment.includes(49)));
    await settle(early, "feed", "match");
    for (const { comment, score } of early) assert.deepEqual({ comment, score }, { comment: comments, score: ["0:0", "1:0"] });

    const late = await connect("match");
    await publish("feed", "match", "comment", "<b>live</b>");
    comments.push("<b>live</b>");
    await until(() => late.every(({ comment, score }) => comment.includes("<b>live</b>") && score.length > 0));
    await settle(late, "feed", "match");
    for (const { comment, score } of late) assert.deepEqual({ comment, score }, { comment: comments, score: ["1:0"] });

    const { page } = await visit(instances[2].url);
    t.after(() => page.context().browser().close());
    await until(async () => (await page.locator("li").count()) >= comments.length && page.locator("output").textContent());
    assert.deepEqual(await page.locator("output, li").allTextContents(), ["1:0", ...comments.map(String)]);
  });

  test("with the application's own subscriber a client gets three copies, and one after the README's migration", async (t) => {
    const { instances, until, publish, connect, settle, run, subscribers } = await startCluster(t, START_SUBSCRIBER);
    await until(async () => (await subscribers("events")) === 3);
    const early = await connect("match");
    await run(PUBLISH_TO_SUBSCRIBER);
    await until(() => early.every(({ comment }) => comment.length >= 3));
    const late = await connect("match");
    await until(() => late.every(({ comment }) => comment.length >= 3));
    await settle([...early, ...late], "events", "match", 3);
    for (const { comment } of [...early, ...late]) assert.deepEqual(comment, ["Corner", "Corner", "Corner"]);

    for (const app of instances) app.write("subscriber.js", read("subscriber.js").replace("io.to(channel)", "io.local.to(channel)"));
    await Promise.all(instances.map((app) => app.deploy("restart", [], { cwd: app.folder })));
    await until(async () => (await subscribers("events")) === 3);
    const moved = await connect("rematch");
    for (const number of numbers(0, 40)) await publish(number < 20 ? "events" : "feed", "rematch", "comment", number);
    await until(() => moved.every(({ comment }) => comment.includes(19) && comment.includes(39)));
    for (const to of ["events", "feed"]) await settle(moved, to, "rematch");
    for (const { comment } of moved) {
      // The application's subscribers and the bridge deliver independently, so the order holds only within each.
      assert.deepEqual([...comment.filter((number) => number < 20), ...comment.filter((number) => number >= 20)], numbers(0, 40));
    }

    // The history has only the events that came through the bridge.
    const last = await connect("rematch");
    await until(() => last.every(({ comment }) => comment.includes(39)));
    for (const { comment } of last) assert.deepEqual(comment, numbers(20, 40));
  });
});
