// `starling start` refuses an application whose rooms would be split, or whose broadcasts would be repeated.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { Application, inPackage } from "./harness.mjs";
import { clusterOf, edit, greeting, linked, refused, service, site, start } from "./service.mjs";

const load = (name) => `require(${JSON.stringify(inPackage(`node_modules/${name}`))})`;
const forked = (primary, child) => `const cluster = require("cluster"); if (cluster.isPrimary) { ${primary} } else { ${child} }`;
const SERVER = `${site("page")} server.listen(PORT);`;
const ADAPTERS = load("@socket.io/cluster-adapter");
const SIDE = `${site("main")} const side = greet(require("socket.io")(server, { path: "/side" }), "side"); server.listen(PORT);`;

/** Starts `source` as the only instance of a cluster. @param {string} source @param {string[]} [flags] */
async function instance(t, source, flags) {
  const app = await Application.create(t);
  edit(app, source);
  return start(app, flags, clusterOf(app));
}

describe("several processes of the application's own", { concurrency: 2 }, () => {
  test("need --adapter if they have no adapter", async (t) => {
    await refused(await service(t, forked("cluster.fork(); cluster.fork();", SERVER)), /--adapter keep.*--adapter replace/);
  });

  test("may set their adapter after they listen", async (t) => {
    const late = `const { createAdapter } = ${ADAPTERS};
      setInterval(function () { if (require("fs").existsSync("connected")) io.adapter(createAdapter()), clearInterval(this); }, 20);`;
    const app = await service(t, forked(`${ADAPTERS}.setupPrimary(); cluster.fork(); cluster.fork();`, SERVER + late));
    await app.until(() => app.output.includes("adapter mode replace"));
    app.write("connected", "");
    await app.serving();
    assert.equal(await greeting(app), "page as a worker");
  });

  test("need no flag for a pool process or a replacement process, and a replacement repeats no broadcast", async (t) => {
    const primary = `
      cluster.fork({ POOL: "1" });
      const first = cluster.fork().on("message", () => cluster.fork().on("message", () => first.kill()));`;
    const app = await service(t, forked(primary, `if (process.env.POOL) return; ${SERVER}
      let beats = 0;
      setInterval(() => {
        io.emit("said", cluster.worker.id);
        if (cluster.worker.id === 3 && ++beats === 50) process.send("ready");
      }, 20);
      io.on("connection", (socket) => socket.on("replace", () => process.send("replace")));`));
    await app.serving();
    const client = app.client().emit("replace");
    await app.until(() => client.seen.hello.length === 2 && client.seen.said.at(-1) === 3);
    assert.deepEqual(client.seen.said, client.seen.said.toSorted());
    assert.doesNotMatch(app.output, /without an adapter/);
  });
});

describe("in a cluster", { concurrency: 2 }, () => {
  test("the cluster adapter is bypassed, and a subclass of it is refused", async (t) => {
    const using = (adapter) => forked(`${ADAPTERS}.setupPrimary(); cluster.fork();`, `${site("page")} io.adapter(${adapter}); server.listen(PORT);`);
    const subclass = `class Muting extends ${ADAPTERS}.NodeClusterAdapter { constructor(namespace) { super(namespace, {}); } }`;
    const [plain, own] = await Promise.all([instance(t, using(`${ADAPTERS}.createAdapter()`)), instance(t, using(subclass))]);
    await Promise.all([plain.serving(), refused(own, /Muting.*--adapter listen/)]);
    assert.match(plain.output, /adapter mode listen/);
  });

  test("a second server without an adapter is refused until it is declared local", async (t) => {
    const [split, declared] = await Promise.all([instance(t, SIDE), instance(t, SIDE, ["--local-server", "/side/"])]);
    await Promise.all([refused(split, /--local-server \/side$/), linked(declared)]);
    assert.equal(await greeting(declared, declared.port, { path: "/side" }), "side as stock");
  });

  test("a second server on another port is refused too", async (t) => {
    const source = `${SERVER} server.on("listening", () => require("socket.io")(PORT + 6, { path: "/staff" }));`;
    await refused(await instance(t, source), /--local-server \/staff$/);
  });
});
