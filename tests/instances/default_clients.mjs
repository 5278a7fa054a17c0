// `cargo xtask trial default-clients`: clients that poll and then upgrade, on three instances without sticky sessions.
//
// The part `crowd` connects many stock clients through nginx, and removes an instance. The parts `chromium` and
// `firefox` connect that browser through each balancer of the manual.

import { writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import { balancers } from "../support/balancers.mjs";
import { Crowd } from "../support/load/crowd.mjs";
import { isolate, Machine } from "../support/machines.mjs";
import { check, failedChecks, waitFor } from "../support/report.mjs";
import { freshFolder } from "../support/scratch.mjs";
import { OPEN_ADMIN_PORT, script, Service } from "../support/service/service.mjs";

const INSTANCES = 3;
const RELAYED_MAX = 0.02;
/**
 * The most users of other instances that stopping an instance may disconnect, as a share of the stopped one's users.
 */
const OTHERS_MAX = 0.05;
/** The clients for each nginx process. It needs two descriptors for each, and many machines allow a process 20,000. */
const CLIENTS_PER_PROCESS = 5000;
/** The clients that one page load connects. A browser allows only about 200 WebSockets. */
const CONNECTS_PER_VISIT = 100;
/** The manual's HAProxy probes this path. */
const HEALTH_PATH = "/readyz";
/** The command that opens a URL with an empty profile. Chromium's own sandbox does not start for root. */
const BROWSERS = {
  chromium: (profile) => [process.env.CHROMIUM, "--headless", "--no-sandbox", `--user-data-dir=${profile}`],
  firefox: (profile) => ["firefox-esr", "--headless", "--no-remote", "--profile", profile],
};
const PARTS = ["crowd", ...Object.keys(BROWSERS)];
const DEFAULTS = { parts: PARTS.join(), clients: "15000", arrivals: "150", connects: "300" };
const { values } = parseArgs({ options: Object.fromEntries(Object.entries(DEFAULTS).map(([name, value]) => [name, { type: "string", default: value }])) });
const [parts, clients, arrivals, connects] = [values.parts.split(","), ...[values.clients, values.arrivals, values.connects].map(Number)];

/** Passes a new cluster of this application to `work`. @param {string} title @param {string} application @param {(service: Service) => Promise<void>} work */
async function withCluster(title, application, work) {
  console.log(`\n=== ${title}`);
  const env = { ...OPEN_ADMIN_PORT, STARLING_SERVER__HEALTH_PATH: HEALTH_PATH };
  const service = new Service({ command: script("node", application), cwd: fileURLToPath(new URL(".", import.meta.url)), env, readyPath: HEALTH_PATH });
  try {
    await service.addMany(INSTANCES);
    await service.healthy();
    await work(service);
  } catch (error) {
    check(false, `${error.message}\n${service.output.slice(-4000)}`);
  }
  await service.close();
}

/** @param {Service} service @param {{ total: number, upgraded: number, relayed: number }} counts */
async function checkUpgrades(service, { total, upgraded, relayed }) {
  const moved = await service.metric("sessions_moved_total");
  check(upgraded === total, `${upgraded} of ${total} clients have a WebSocket`);
  check(moved + relayed > 0, `${moved + relayed} upgraded at another instance, and ${moved} sessions moved there`);
  check(relayed <= RELAYED_MAX * total, `${relayed} are relayed (${((100 * relayed) / total).toFixed(1)} %)`);
  for (const instance of service.instances) {
    for (const line of (await instance.metrics()).match(/^starling_upgrades_relayed_total.* [1-9]\d*$/gm) ?? []) console.log(`    ${instance.machine.name}: ${line}`);
  }
}

/** @param {Service} service */
async function connectCrowd(service) {
  // Each poll leaves a closed connection, and those would use up the ports of the trial's private network.
  writeFileSync("/proc/sys/net/ipv4/ip_local_port_range", "10000 65535");
  writeFileSync("/proc/sys/net/ipv4/tcp_tw_reuse", "1");
  await service.startBalancer({ processes: Math.ceil(clients / CLIENTS_PER_PROCESS) }, Machine.host("127.0.0.1"));
  const crowd = new Crowd(service.url, clients);
  service.defer(() => crowd.close());
  const upgraded = await crowd.connect(arrivals);
  await checkUpgrades(service, { total: clients, upgraded, relayed: await service.metric("forwarded_upgrades") });
  const { own, disconnected } = await crowd.removeInstance(service);
  check(own > 0 && disconnected <= (1 + OTHERS_MAX) * own, `removing an instance with ${own} users disconnected ${disconnected}`);
  const returned = await crowd.connect(arrivals);
  check(returned === clients, `${returned} of ${clients} clients have a WebSocket on the other two`);
}

/** @param {Service} service @param {keyof BROWSERS} browser @param {keyof balancers} kind */
async function connectBrowser(service, browser, kind) {
  // Send the balancer's health checks to the application's port, as the manual advises for `starling start`.
  const { url, close } = await balancers[kind](service.instances.map((instance) => ({ url: instance.url, admin: instance.url })));
  service.defer(close);
  const counts = { total: connects, upgraded: 0, relayed: 0 };
  for (let done = 0; done < connects; done += CONNECTS_PER_VISIT) {
    const [HOME, page] = [freshFolder(), `${url}/?visit=${done}&connects=${Math.min(CONNECTS_PER_VISIT, connects - done)}`];
    const { child } = service.launch(Machine.host(), [...BROWSERS[browser](HOME), page], { env: { HOME }, detached: true });
    const [, upgraded] = await waitFor("the page's report", () => new RegExp(`/report/${done}/(\\d+)\n`).exec(service.output));
    counts.upgraded += Number(upgraded);
    counts.relayed += await service.metric("forwarded_upgrades");
    process.kill(-child.pid, "SIGKILL");
    await waitFor("the relays to end", async () => (await service.metric("forwarded_upgrades")) === 0);
  }
  await checkUpgrades(service, counts);
}

if (!parts.every((part) => PARTS.includes(part))) throw new Error(`--parts takes ${DEFAULTS.parts}`);
await isolate();
for (const part of parts) {
  if (part === "crowd") await withCluster(`${clients} clients behind round robin`, "server", connectCrowd);
  else for (const kind of Object.keys(balancers)) await withCluster(`${part} behind ${kind}`, "page_server", (service) => connectBrowser(service, part, kind));
}
console.log(`\n${failedChecks()} checks failed`);
process.exit(failedChecks() === 0 ? 0 : 1);
