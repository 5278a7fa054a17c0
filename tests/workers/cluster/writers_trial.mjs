// `cargo xtask trial writers`: counts the users who recover after their instance is killed while they write.

import { parseArgs } from "node:util";
import { isolate, signalAll } from "../../support/machines.mjs";
import { LANGUAGES, script, Service, WAIT_MS } from "../../support/service/service.mjs";
import { pause, until } from "../../support/wait.mjs";

await isolate();

const { values } = parseArgs({
  options: {
    kills: { type: "string", default: "6" },
    users: { type: "string", default: "24" },
    language: { type: "string" },
    burst: { type: "string", default: "false" },
  },
});
/** All users write at once, and the kill follows the first reply. That is the worst moment. */
const IS_BURST = values.burst === "true";
const PAUSE_MS = 200;
const GOAL = 0.95;

/** Connects a user who collects the numbers of the server's replies, and who would reconnect to `next`. */
async function connect(instance, next) {
  const client = await instance.connect({ reconnection: true });
  const user = { client, numbers: [], numbersAtReturn: undefined };
  client.io.uri = next.url;
  client.on("sent", (number) => user.numbers.push(number));
  client.on("connect", () => (user.numbersAtReturn = user.numbers.length));
  return user;
}

/** Lets the users write at the same moments until the service closes. */
function write(service, users) {
  const timer = setInterval(() => {
    for (const { client } of users) if (client.connected) client.emit("say", "hello");
  }, PAUSE_MS);
  service.defer(() => clearInterval(timer));
}

/** Kills one of three instances, and returns how many of its users recover with an unbroken sequence of replies. */
async function trial(service) {
  const [killed, ...others] = await service.addMany(3);
  await service.healthy();
  await killed.status(({ cluster, workers }) => cluster.safe_to_lose_one && workers.workers.every(({ links }) => links === 3));
  const users = await Promise.all(Array.from({ length: Number(values.users) }, (_, at) => connect(killed, others[at % 2])));
  if (IS_BURST) write(service, users);
  else await Promise.all(users.map((user) => pause(Math.random() * PAUSE_MS).then(() => write(service, [user]))));
  const pids = await killed.machine.pids();
  await until(() => users.every(({ numbers }) => numbers.length >= 10), WAIT_MS, () => "the replies");
  await (IS_BURST ? new Promise((resolve) => users[0].client.once("sent", resolve)) : pause(Math.random() * PAUSE_MS));
  signalAll(pids, "SIGKILL");
  await service.kill(killed);
  await until(() => users.every(({ numbers, numbersAtReturn }) => numbers.length > numbersAtReturn + 2), WAIT_MS, () => "the users to return");
  return users.filter(({ client, numbers }) => client.recovered && numbers.every((number, at) => number === at + 1)).length;
}

for (const language of values.language ? [values.language] : LANGUAGES) {
  const counts = [];
  while (counts.length < Number(values.kills)) {
    const service = new Service({ command: script(language, `${import.meta.dirname}/writers`), flags: ["--recover"] });
    counts.push(await trial(service).finally(() => service.close()));
  }
  const recovered = counts.reduce((sum, count) => sum + count);
  const all = counts.length * Number(values.users);
  console.log(`${language}: ${recovered} of ${all} have recovered (${counts.join(", ")})`);
  if (recovered < GOAL * all) process.exitCode = 1;
}
process.exit();
