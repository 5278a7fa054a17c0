// `cargo xtask trial storm`: restarts an application whose middleware looks each user up in a simulated database, on a
// stock server and under `starling start`. It prints the refused users, and the time until all others are back.
// It fails if a user is refused although `workers.connect_rate` fits the database.

import { parseArgs } from "node:util";
import { Application } from "../tests/workers/run/harness.mjs";
import { crowd, serve, STOCK_DELAYS } from "../tests/workers/traffic/service.mjs";

const option = (value) => ({ type: "string", default: String(value) });
const options = { users: option(2000), rate: option(500), "start-ms": option(2000), rounds: option(3) };
const { values } = parseArgs({ options });
const [users, rate, startMs, rounds] = Object.keys(options).map((name) => Number(values[name]));

/** The middleware. A query of the limited database fails if it would wait for more than a second. */
const DATABASES = {
  [`${rate} sign-ins a second`]: `(_, next) => {
    const wait = Math.max(0, freeAt - Date.now());
    if (wait > 1000) return setTimeout(next, 1000, new Error("the pool is full"));
    freeAt = Date.now() + wait + ${1000 / rate};
    setTimeout(next, wait + 20);
  }`,
  "Unlimited, 1 s for each": "(_, next) => setTimeout(next, 1000)",
};
const SERVERS = {
  Stock: { words: [] },
  "`start`": { words: ["start"] },
  [`\`start\`, \`connect_rate = ${rate}\``]: { words: ["start"], variables: { STARLING_WORKERS__CONNECT_RATE: rate } },
};

/** @param {string} middleware @param {{ words: string[] }} server @returns {Promise<{ refused: number, seconds: number }>} */
async function restart(middleware, server) {
  const code = `let freeAt = 0;
    if (fs.existsSync("restarted")) {
      io.use(${middleware});
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ${startMs});
    }`;
  const app = await Application.create();
  try {
    await serve(app, code, server);
    const clients = await crowd(app, users, STOCK_DELAYS);
    app.write("restarted", "");
    const start = performance.now();
    let lastReturn = start;
    for (const client of clients) client.on("connect", () => (lastReturn = performance.now()));
    if (server.words.length > 0) {
      await app.deploy("restart");
    } else {
      app.child.kill();
      await app.exited;
      await serve(app, code, server);
    }
    await app.until(() => clients.every(({ seen, active }) => seen.hello.length > 1 || !active));
    return { refused: clients.filter(({ active }) => !active).length, seconds: (lastReturn - start) / 1000 };
  } finally {
    await app.kill();
  }
}

console.log(`${users} users, a start of ${startMs} ms, one figure for each round\n`);
console.log("| Database | Server | Refused | Seconds until the others are back |\n|---|---|---|---|");
let hasFailed = false;
for (const [database, middleware] of Object.entries(DATABASES)) {
  for (const [name, server] of Object.entries(SERVERS)) {
    const results = [];
    while (results.length < rounds) results.push(await restart(middleware, server));
    const [refused, seconds] = [results.map((it) => it.refused), results.map((it) => it.seconds.toFixed(1))];
    console.log(`| ${database} | ${name} | ${refused.join(", ")} | ${seconds.join(", ")} |`);
    hasFailed ||= "variables" in server && refused.some((count) => count > 0);
  }
}
process.exit(hasFailed ? 1 : 0);
