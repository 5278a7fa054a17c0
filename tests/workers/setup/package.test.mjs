// The package as its users get it: packed, installed outside the checkout, and run with each supported socket.io.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { before, describe, test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { freePorts } from "../../support/cluster.mjs";
import { freshFolder } from "../../support/scratch.mjs";
import { connect, defer, eventually, next, received, sharedNodes } from "../../support/workers/harness.mjs";

const root = fileURLToPath(new URL("../../../worker/js/", import.meta.url));
const run = promisify(execFile);

const APPLICATION = `
const io = new Server({ connectionStateRecovery: {} });
io.use((socket, next) => next(void socket.join("early")));
io.on("connection", (socket) => {
  socket.on("test", async (room: string, reply: (result: unknown) => void) => {
    const worker = await starling;
    io.to(room).emit("old", Buffer.from([1]));
    const { count } = await worker.join(socket, room, { last: 5 });
    const acks = await io.to("early").timeout(20000).emitWithAck("question");
    reply({ count, acks, ids: (await io.fetchSockets()).map(({ id }) => id) });
  });
  socket.on("disconnect", () => io.to("early").emit("missed", 1));
});
const starling: Promise<Starling> = useStarling(io, { url: process.argv[2]! });
starling.then(() => console.log("linked"));
process.once("SIGTERM", () => io.close());
`;
const IMPORTS = 'import { Server } from "socket.io";\nimport { type Starling, useStarling } from "starling-worker";';

describe("the installed package", () => {
  const nodes = sharedNodes(1);
  const folder = freshFolder();
  const project = (version) => join(folder, version);
  const versions = { "4.6.0": "app.cjs", "4.7.5": "app.mjs", "4.8.4": "app.mjs" };

  before(async () => {
    // Other test files import from `dist`, so `npm pack` must not build it again.
    const { stdout } = await run("npm", ["pack", "--ignore-scripts", "--pack-destination", folder], { cwd: root });
    const archive = join(folder, stdout.trim().split("\n").at(-1));
    const install = async (version) => {
      mkdirSync(project(version));
      writeFileSync(join(project(version), "package.json"), "{}");
      for (const name of ["app.cts", "app.mts"]) writeFileSync(join(project(version), name), IMPORTS + APPLICATION);
      const flags = ["--no-audit", "--no-fund"];
      const env = { NODE_EXTRA_CA_CERTS: process.env.REGISTRY_CA, ...process.env };
      await run("npm", ["install", ...flags, archive, `socket.io@${version}`], { cwd: project(version), env });
    };
    await Promise.all(Object.keys(versions).map(install));
    const types = ["--typeRoots", join(root, "node_modules/@types"), "--types", "node", "--skipLibCheck"];
    const compiler = [join(root, "node_modules/typescript/bin/tsc"), "--strict", "--module", "node16", ...types];
    await run(process.execPath, [...compiler, "app.cts", "app.mts"], { cwd: project("4.8.4") }).catch((error) => {
      assert.fail(error.stdout);
    });
    for (const version of ["4.6.0", "4.7.5"]) {
      cpSync(join(project("4.8.4"), versions[version]), join(project(version), versions[version]));
    }
  });

  async function start(cwd, args, env = {}) {
    const child = spawn(process.execPath, args, {
      cwd,
      env: { ...process.env, ...env },
      stdio: ["ignore", "pipe", "inherit"],
    });
    const exited = once(child, "exit");
    defer(() => child.kill("SIGKILL") && exited);
    await next(child.stdout, "data");
    return () => child.kill("SIGTERM") && exited;
  }

  for (const [version, file] of Object.entries(versions)) {
    test(`it runs as ${file} with socket.io ${version}`, async () => {
      const installed = JSON.parse(readFileSync(join(project(version), "node_modules/socket.io/package.json")));
      assert.equal(installed.version, version);
      const stop = await start(project(version), [file, nodes[0].admin]);
      const ann = await connect(nodes[0], { reconnection: true });
      ann.on("question", (reply) => reply("yes"));
      assert.deepEqual(await ann.emitWithAck("test", `chat:${version}`), { count: 1, acks: ["yes"], ids: [ann.id] });
      assert.deepEqual(received(ann, "old"), [Buffer.from([1])]);
      await ann.emitWithAck("test", `chat:${version}`);
      ann.io.engine.close();
      await eventually(() => received(ann, "missed").length === 1);
      assert.ok(ann.recovered);
      assert.deepEqual(await stop(), [0, null]);
    });
  }

  test("the example serves its page and shows a late joiner the earlier messages", async () => {
    const [{ client: port }] = await freePorts(1);
    const cwd = join(project("4.8.4"), "example");
    cpSync(join(root, "example"), cwd, { recursive: true });
    const stop = await start(cwd, ["server.mjs"], {
      PORT: port,
      STARLING_URL: nodes[0].admin,
      STARLING_CLIENT_URL: nodes[0].url,
    });
    assert.ok((await (await fetch(`http://127.0.0.1:${port}`)).text()).includes(nodes[0].url));
    const ann = await connect(nodes[0], { auth: { name: "ann" } });
    ann.emit("message", "hello");
    await next(ann, "message");
    const bob = await connect(nodes[0], { auth: { name: "bob" } });
    await eventually(() => received(bob, "members").at(-1)?.length === 2 && received(bob, "message").length > 0);
    assert.deepEqual(received(bob, "message"), [{ name: "ann", text: "hello" }]);
    assert.deepEqual(received(bob, "members").at(-1), ["ann", "bob"]);
    for (const each of [ann, bob]) each.disconnect();
    assert.deepEqual(await stop(), [0, null]);
  });
});
