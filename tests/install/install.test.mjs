// Installs the packages in empty folders with npm, pnpm and pip, and deploys an unedited chat under `start` with each.
//
// `cargo xtask dist` runs it on a release, and `cargo xtask test` on the development build. It needs `PACKAGES`, and a
// Python with pip in `WORKER_PYTHON`.

import assert from "node:assert/strict";
import { cpSync, existsSync, readdirSync, readFileSync, renameSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { chat, inPackage } from "../workers/start/harness.mjs";
import { pause } from "../support/wait.mjs";
import { PACKAGES, Project, tarballs } from "./project.mjs";

const NPM_INSTALL = ["npm", "install", "--no-audit", "--no-fund", "--ignore-scripts"];
const PNPM = ["npx", "--yes", "pnpm@10.18.0"];
const LAUNCHER = "node_modules/.bin/starling";
const NODE_CHAT = ["node", "server.js"];
const SERVER = `starling-gateway-${process.platform}-${process.arch}`;
const ONLY_LINUX = { skip: process.platform !== "linux" };
const FROM_SOURCE = /has no server for .*\n[^]*cargo install --locked --path node/;
const WSL = /has no server for .*\n[^]*wsl --install[^]*docs\/how-to\/windows\.md/;
const GUIDE = readFileSync(new URL("../../docs/how-to/install.md", import.meta.url), "utf8");

const { devDependencies } = JSON.parse(readFileSync(inPackage("package.json"), "utf8"));
const LIBRARIES = ["express", "socket.io"].map((name) => `${name}@${devDependencies[name]}`);
const filesFor = (server) => ["starling-gateway", "starling-worker", server].map((name) => tarballs[name]);

/**
 * The guide's commands that install a release with this tool, as a shell script.
 * @param {string} tool
 * @returns {string}
 */
function documented(tool) {
  const blocks = [...GUIDE.matchAll(/```sh\n([^`]*)```/g)].map(([, commands]) => commands);
  return blocks.find((commands) => commands.includes(`${tool} install`)).replaceAll("DIR", '"$PACKAGES"');
}

/** @param {number} version */
const pythonChat = (version) => `
import socketio
sio = socketio.AsyncServer(async_mode="asgi")
@sio.event
async def connect(sid, environ):
    await sio.emit("hello", ${version}, to=sid)
@sio.event
async def say(sid, text):
    await sio.emit("said", text)
app = socketio.ASGIApp(sio, static_files={"/": "page.txt"})`;

/**
 * @param {import("node:test").TestContext} t
 * @returns {Promise<Project>}
 */
async function emptyProject(t) {
  const project = await Project.create();
  t.after(() => project.kill());
  return project;
}

/**
 * Starts a chat, deploys an edit with each command, and checks its page and a client at each version.
 * `reload` fails if the chat has stayed a stock server.
 * @param {Project} project
 * @param {string[]} starling The words that start `starling`.
 * @param {string[]} application
 */
async function deploy(project, starling, application = NODE_CHAT) {
  const write = (version) => {
    project.write("server.js", chat(version, project.port));
    project.write("app.py", pythonChat(version));
    project.write("page.txt", `version ${version}`);
  };
  write(0);
  await project.serve(starling, application);
  const client = project.client();
  for (const [version, command] of [undefined, "reload", "restart"].entries()) {
    if (command) {
      write(version);
      await project.check(...starling, command, "--port", project.port, "--timeout", "90");
    }
    assert.equal(await project.page(), `200 version ${version}`);
    await project.until(() => client.seen.hello.includes(version));
    client.emit("say", version);
    await project.until(() => client.seen.said.includes(version));
  }
  client.disconnect();
}

test("npm", async (t) => {
  const project = await emptyProject(t);
  project.write("package.json", "{}");
  await project.check(...NPM_INSTALL, "--package-lock-only", ...LIBRARIES);
  await project.check("sh", "-ec", documented("npm"));
  const ended = async () => {
    const status = await project.exited;
    await project.until(() => project.processes().length === 0);
    return status;
  };

  await t.test("npm ci installs the server of each platform in a copy elsewhere, and none on Windows", async (t) => {
    const copy = await emptyProject(t);
    for (const name of ["package.json", "package-lock.json", "vendor"])
      cpSync(join(project.folder, name), join(copy.folder, "a/b", name), { recursive: true });
    for (const [os, cpu] of [[process.platform, process.arch], ["darwin", "arm64"], ["win32", "x64"]]) {
      await copy.check("sh", "-c", `cd a/b && npm ci --os ${os} --cpu ${cpu}`);
      const installed = readdirSync(join(copy.folder, "a/b/node_modules")).filter((name) => name in tarballs);
      const expected = ["starling-gateway", `starling-gateway-${os}-${cpu}`, "starling-worker"];
      assert.deepEqual(installed, expected.filter((name) => name in tarballs));
    }
  });

  await t.test("Linux gets loadtest", ONLY_LINUX, () => project.check("node_modules/.bin/loadtest", "--version"));

  await t.test("npx starling runs and reloads a chat, and Ctrl-C ends every process", async () => {
    await deploy(project, ["npx", "--no", "--", "starling"]);
    project.signalGroup("SIGINT");
    await ended();
  });

  await t.test("the server receives a Ctrl-C once, and a second one kills the application", async () => {
    project.write("server.js", chat(0, project.port, `process.on("SIGINT", () => console.log("interrupted"));`));
    await project.serve(["env", "STARLING_LOG__FILTER=info", LAUNCHER], NODE_CHAT);
    project.signalGroup("SIGINT");
    await project.until(() => project.output.includes("interrupted"));
    assert.equal(project.output.match(/SIGINT/g).length, 1, project.output);
    // The server takes signals within 200 ms as one.
    await pause(400);
    project.signalGroup("SIGINT");
    await ended();
    assert.match(project.output, /killing the application/);
  });

  await t.test("the application receives the signals that start passes on", async () => {
    const signals = ["SIGHUP", "SIGUSR1", "SIGUSR2"];
    const handlers = signals.map((signal) => `process.on("${signal}", () => console.log("handled ${signal}"));`);
    project.write("server.js", chat(0, project.port, handlers.join("\n")));
    await project.serve([LAUNCHER], NODE_CHAT);
    for (const signal of signals) {
      project.child.kill(signal);
      await project.until(() => project.output.includes(`handled ${signal}`));
    }
    project.child.kill("SIGTERM");
    assert.deepEqual(await ended(), [0, null], project.output);
  });

  await t.test("the command ends as the server does, and a killed command leaves no process", async () => {
    assert.equal((await project.run([LAUNCHER, "--no-such-flag"])).code, 2);
    project.write("server.js", chat(0, project.port));
    const endings = { SIGTERM: [0, null], SIGQUIT: [null, "SIGQUIT"], SIGKILL: [null, "SIGKILL"] };
    for (const [signal, status] of Object.entries(endings)) {
      await project.serve([LAUNCHER], NODE_CHAT);
      project.child.kill(signal);
      assert.deepEqual(await ended(), status, project.output);
    }
  });

  await t.test("the command serves an application that has none of the packages, as after a global install", async (t) => {
    const other = await emptyProject(t);
    await other.check("mkdir", "node_modules");
    await other.check("ln", "-s", inPackage("node_modules/express"), inPackage("node_modules/socket.io"), "node_modules");
    other.write("server.js", chat(0, other.port));
    await other.serve([join(project.folder, LAUNCHER)], NODE_CHAT);
    assert.doesNotMatch(other.output, /stock server/);
  });

  await t.test("without a server, the command states what to do", async () => {
    for (const [platform, advice] of Object.entries({ freebsd: FROM_SOURCE, win32: WSL })) {
      project.write("other.cjs", `Object.defineProperty(process, "platform", { value: "${platform}" });`);
      const { code, output } = await project.run(["node", "--require", "./other.cjs", LAUNCHER]);
      assert.match(output, advice);
      assert.equal(code, 1);
    }
    renameSync(join(project.folder, "node_modules", SERVER), join(project.folder, "removed"));
    const missing = await project.run([LAUNCHER]);
    assert.match(missing.output, new RegExp(`${SERVER} is missing`));
    assert.equal(missing.code, 1);
  });
});

test("pnpm installs the worker and the server as dependencies, and hoists neither", async (t) => {
  const project = await emptyProject(t);
  // The overrides take the place of a registry. pnpm does not filter local files by platform.
  const overrides = Object.fromEntries(Object.entries(tarballs).map(([name, path]) => [name, `file:${path}`]));
  project.write("package.json", JSON.stringify({ pnpm: { overrides } }));
  await project.check(...PNPM, "add", "--config.hoist=false", tarballs["starling-gateway"], ...LIBRARIES);
  assert.ok(!existsSync(join(project.folder, "node_modules/starling-worker")));
  await deploy(project, [LAUNCHER]);
});

test("pip", async (t) => {
  const project = await emptyProject(t);
  const python = process.env.WORKER_PYTHON;
  const pip = [python, "-m", "pip", "--python", "venv/bin/python", "install", "--no-compile", "--disable-pip-version-check"];
  await project.check(python, "-m", "venv", "--without-pip", "venv");
  const own = [...pip, "--no-index", "--no-deps", "--find-links", PACKAGES];

  await t.test("starling runs and reloads a chat under Uvicorn", async () => {
    await project.check(...pip, "--constraint", inPackage("../python/requirements-dev.txt"), "python-socketio", "uvicorn");
    const inVenv = `pip() { "$WORKER_PYTHON" -m pip --python venv/bin/python "$@" --no-compile --disable-pip-version-check; }`;
    await project.check("sh", "-ec", `${inVenv}\n${documented("pip")}`);
    await deploy(project, ["venv/bin/starling"], ["venv/bin/python", "-B", "-m", "uvicorn", "app:app", "--port", project.port]);
  });

  await t.test("Linux gets loadtest", ONLY_LINUX, () => project.check("venv/bin/loadtest", "--version"));

  await t.test("a Mac gets its own wheel", { skip: !tarballs["starling-gateway-darwin-arm64"] }, async () => {
    await project.check(...own, "--platform", "macosx_14_0_arm64", "--target", "mac", "starling-gateway");
    await project.check("sh", "-c", "test -x mac/bin/starling && grep 'Tag: .*macosx' mac/*.dist-info/WHEEL");
  });

  await t.test("without a server, the command states what to do", async () => {
    await project.check(...own, "--platform", "win_amd64", "--target", "other", "starling-gateway");
    for (const [platform, advice] of Object.entries({ freebsd14: FROM_SOURCE, win32: WSL })) {
      const start = `import sys, starling_gateway; sys.platform = "${platform}"; exec(open("other/bin/starling").read())`;
      const { code, output } = await project.run(["env", "PYTHONPATH=other", "venv/bin/python", "-c", start]);
      assert.match(output, advice);
      assert.equal(code, 1);
    }
  });
});

// The other architecture needs an emulator only on the machine that has built it.
for (const [cpu, emulator] of Object.entries({ x64: "qemu-x86_64", arm64: "qemu-aarch64" })) {
  const server = `starling-gateway-linux-${cpu}`;
  if (server === SERVER || !tarballs[server] || process.env.ONLY_THIS_PLATFORM) continue;
  test(`the server for ${cpu} runs and reloads a chat under ${emulator}`, async (t) => {
    const project = await emptyProject(t);
    project.write("package.json", "{}");
    await project.check(...NPM_INSTALL, "--force", ...filesFor(server), ...LIBRARIES);
    await deploy(project, [emulator, `node_modules/${server}/bin/starling`]);
    project.signalGroup("SIGINT");
    assert.deepEqual(await project.exited, [0, null], project.output);
  });
}
