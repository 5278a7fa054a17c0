// The files of compose/, run as plain processes. Only addresses and paths differ from those in the containers.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync, statSync, writeFileSync } from "node:fs";
import { createServer, get } from "node:http";
import https from "node:https";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { parse } from "yaml";
import { issue } from "../support/certificates.mjs";
import { closeAll, MODES } from "../support/client.mjs";
import { freePorts, Node, starling } from "../support/cluster.mjs";
import { listen } from "../support/ports.mjs";
import { freshFolder, saved } from "../support/scratch.mjs";
import { talk } from "../support/traffic.mjs";
import { until } from "../support/wait.mjs";

const WAIT_MS = 120_000;
const EXIT_UNHEALTHY = 4;
const run = promisify(execFile);
const source = (name) => fileURLToPath(new URL(`../../compose/${name}`, import.meta.url));
const { services } = parse(readFileSync(source("compose.yaml"), "utf8"), { merge: true });
const names = Object.keys(services).filter((name) => services[name].image.startsWith("starling:"));

/** The host file that the service mounts at `path`. */
function mounted(service, path) {
  const mount = service.volumes.map((volume) => volume.split(":")).find(([, target]) => target === path);
  assert.ok(mount, `nothing is mounted at ${path}`);
  return source(mount[0]);
}

/** Runs the service `keys` in `folder`, and returns both keys. */
async function generateKeys(folder, environment = {}) {
  const [shell, script] = services.keys.entrypoint;
  await run(shell, [mounted(services.keys, script)], { cwd: folder, env: { ...process.env, ...environment } });
  return ["cluster.key", "admin.key"].map((name) => readFileSync(join(folder, name), "utf8").trim());
}

/** Applies `[text, replacement]` pairs. Each text must occur. */
const replaced = (text, pairs) =>
  pairs.reduce((result, [from, to]) => {
    assert.ok(result.includes(from), `${from} is missing`);
    return result.replaceAll(from, to);
  }, text);

function node(name, folder, ports, override = {}) {
  const service = { ...services[name], ...override };
  const [, flag, path] = service.command;
  const file = join(folder, `${name}.toml`);
  const config = replaced(readFileSync(mounted(service, path), "utf8"), [
    ["/keys/", `${folder}/`],
    ["/var/lib/starling", join(folder, name)],
    ["0.0.0.0:3000", `127.0.0.1:${ports[name].client}`],
    ["0.0.0.0:3001", `127.0.0.1:${ports[name].admin}`],
    ["0.0.0.0:3002", `127.0.0.1:${ports[name].mesh}`],
    ["10.0.0.0/8", "127.0.0.0/8"],
    ...names.map((peer) => [`${peer}:3002`, `127.0.0.1:${ports[peer].mesh}`]),
  ]);
  writeFileSync(file, config);
  return new Node(name, [flag, file, "--node", service.hostname], ports[name], service.environment ?? {}, starling());
}

function startProxy(folder, ports, tls = "") {
  const [program, ...flags] = services.proxy.entrypoint;
  const file = join(folder, "haproxy.cfg");
  const config = replaced(readFileSync(mounted(services.proxy, flags.pop()), "utf8"), [
    ["bind :3000", `bind 127.0.0.1:${ports.proxy.client} ${tls}`],
    ["bind :3001", `bind 127.0.0.1:${ports.proxy.admin}`],
    // Independent of this machine's name servers and of its limit of open files.
    ["parse-resolv-conf", `nameserver unused 127.0.0.1:${ports.proxy.mesh}`],
    ["maxconn 8000", "maxconn 200"],
    ...names.flatMap((name) => [
      [`${name}:3000 check port 3001`, `127.0.0.1:${ports[name].client} check port ${ports[name].admin}`],
      [`${name}:3001`, `127.0.0.1:${ports[name].admin}`],
    ]),
  ]);
  writeFileSync(file, config);
  return spawn(program, [...flags, file], { stdio: ["ignore", "inherit", "inherit"] });
}

/** The exit code of the health check of the node's service. */
function health({ name, admin }, folder) {
  const flags = services[name].healthcheck.test.slice(2).map((flag) => flag.replace("/keys/", `${folder}/`));
  return run(starling(), [...flags, "--admin", admin]).then(() => 0, (error) => error.code);
}

test("the services use this version, wait for a whole drain and publish ports on loopback", async () => {
  const version = (await run(starling(), ["version"])).stdout.split(/\s/)[1];
  const [, grace] = readFileSync(source("starling.toml"), "utf8").match(/^grace = "(.*)"$/m);
  const settings = names.map((name) => [services[name].image, services[name].stop_grace_period]);
  assert.deepEqual(settings, Array(3).fill([`starling:${version}`, grace]));
  const ports = Object.values(services).flatMap((service) => service.ports ?? []);
  assert.deepEqual(ports.map((port) => /^(\$\{\w+:-)?127\.0\.0\.1:/.test(port)), [true, true]);
});

test("three nodes become healthy and serve clients and the API through the proxy", async (t) => {
  const folder = freshFolder();
  const nodes = [];
  t.after(async () => {
    closeAll();
    await Promise.all(nodes.map((each) => each.child && each.stop("SIGKILL")));
  });
  const keys = await generateKeys(folder);
  assert.notEqual(keys[0], keys[1]);
  assert.deepEqual(await generateKeys(folder), keys, "a second start keeps the keys");
  assert.equal(statSync(join(folder, "cluster.key")).mode & 0o777, 0o640);

  const free = await freePorts(names.length + 1);
  const ports = Object.fromEntries([...names, "proxy"].map((name, index) => [name, free[index]]));
  nodes.push(...names.map((name) => node(name, folder, ports)));
  await Promise.all(nodes.map((each) => each.start()));
  for (const each of nodes) {
    await until(async () => (await health(each, folder)) === 0, WAIT_MS, () => `${each.name} to be healthy`);
  }

  const proxy = startProxy(folder, ports);
  const ended = once(proxy, "exit");
  t.after(() => (proxy.kill("SIGKILL"), ended));
  const request = { headers: { authorization: `Bearer ${keys[1]}` } };
  const cluster = () => fetch(`http://127.0.0.1:${ports.proxy.admin}/api/cluster`, request).then((reply) => reply.json());
  await until(() => cluster().then(() => true, () => false), WAIT_MS, () => "the proxy to listen");
  assert.deepEqual((await cluster()).members.map((member) => member.node).sort(), names);

  const modes = Object.values(MODES).flatMap((mode) => [mode, mode]);
  await talk(`http://127.0.0.1:${ports.proxy.client}`, modes, { together: modes.length, every: 20, ms: 0, least: 10 });
  const forwarded = await Promise.all(nodes.map((each) => each.metric("starling_forwarded_requests_total")));
  assert.ok(forwarded.some((count) => count > 0), "polls reached nodes that do not hold their session");

  await nodes[2].stop("SIGKILL");
  await until(async () => (await health(nodes[0], folder)) === EXIT_UNHEALTHY, WAIT_MS, () => "a failed check");
});

test("with compose.workers.yaml, the worker's key opens a link, and the application gets its pages' requests", async (t) => {
  const folder = freshFolder();
  const app = createServer(({ headers }, response) => response.end(headers["x-forwarded-proto"])).unref();
  const variables = { WORKER_KEY: "0123456789abcdef".repeat(4), UPSTREAM: await listen(app) };
  const added = parse(readFileSync(source("compose.workers.yaml"), "utf8").replace(/\$\{(\w+).*\}/g, (_, name) => variables[name])).services;
  await generateKeys(folder, added.keys.environment);
  const free = await freePorts(names.length + 1);
  const ports = Object.fromEntries([...names, "proxy"].map((name, index) => [name, free[index]]));
  const nodes = names.map((name) => node(name, folder, ports, added[name]));
  t.after(() => Promise.all(nodes.map((each) => each.stop("SIGKILL"))));
  await Promise.all(nodes.map((each) => each.start()));
  const { cert, key } = issue("localhost");
  const proxy = startProxy(folder, ports, `ssl crt ${saved(cert + key)}`);
  t.after(() => proxy.kill("SIGKILL"));

  const { STARLING_URL, STARLING_KEY } = added.worker.environment;
  const admin = replaced(STARLING_URL, [["proxy:3001", `127.0.0.1:${ports.proxy.admin}`]]);
  await until(() => fetch(`${admin}/readyz`).then(({ ok }) => ok, () => false), WAIT_MS, () => "the proxy to listen");
  const headers = { connection: "Upgrade", upgrade: "starling-worker/1", authorization: `Bearer ${STARLING_KEY}` };
  const link = get(`${admin}/api/workers/link`, { headers });
  const [reply] = await Promise.race([once(link, "upgrade"), once(link, "response")]);
  reply.socket.destroy();
  assert.equal(reply.statusCode, 101);
  const [page] = await once(https.get(`https://127.0.0.1:${ports.proxy.client}`, { ca: cert, servername: "localhost" }), "response");
  assert.equal((await page.toArray()).join(""), "https");
});
