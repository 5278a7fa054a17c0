// A scenario's application as a team deploys it: instances on machines of their own, with nginx and Redis.
// Visitors use it like a site. Every address is inside the namespaces of `isolate`.

import { once } from "node:events";
import { createServer } from "node:http";
import { addAddresses, HOST, Machine } from "../../support/machines.mjs";
import { Service } from "../../support/service/service.mjs";
import { until } from "../../support/wait.mjs";
import { SITES, START_MS } from "./sites.mjs";

/**
 * @typedef {object} Layout
 * @property {1 | 2} [instances]
 * @property {"public" | "private" | "loopback"} [nginx] The kind of address from which nginx calls. Without it, visitors call the first instance.
 * @typedef {{front: Machine, machines: Machine[]}} Network `front` has Redis, and an nginx that is not on loopback.
 */

export const VISITORS = ["203.0.113.11", "203.0.113.12", "203.0.113.13", "203.0.113.14"];
export const IPV6_VISITOR = "2001:db8::11";
const IPV6_INSTANCE = "2001:db8::1";
const PUBLIC_PROXY = "198.51.100.5";
const PORT = 8080;
/** Where the test discards what tracing agents send. */
const COLLECTOR_PORT = 8126;

/** Both sides of a comparison use the same machines in turn, so addresses and names are equal. @returns {Promise<Network>} */
export async function createNetwork() {
  const [front, ...machines] = await Promise.all(["front", "first", "second"].map((name) => Machine.create(name)));
  await Promise.all([addAddresses(...VISITORS, IPV6_VISITOR), front.addAddresses(PUBLIC_PROXY), machines[0].addAddresses(IPV6_INSTANCE)]);
  const collector = createServer((request, response) => request.resume().on("end", () => response.end("{}")));
  await once(collector.listen(COLLECTOR_PORT, HOST).unref(), "listening");
  return { front, machines };
}

/** @param {Machine} machine @returns {import("./sites.mjs").Host} */
const hostOf = (machine) => ({
  command: (words) => machine.command(words),
  listens: async (port) => (await machine.run(["ss", "-Hltn", `sport = :${port}`])).stdout !== "",
  port: () => PORT,
});

/** The usual headers of a proxy that ends TLS. */
const FORWARDED = "proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for; proxy_set_header X-Forwarded-Proto https;";

export class Deployment {
  remote = VISITORS[0];
  /** @type {import("./sites.mjs").Site[]} */
  instances = [];
  #way;
  #network;
  #service = new Service({});

  /** @param {keyof SITES} way @param {Network} network */
  constructor(way, network) {
    this.#way = way;
    this.#network = network;
  }

  /** @param {import("./sites.mjs").Scenario & Layout} scenario */
  async open({ instances = 1, nginx, redis, ...scenario }) {
    const { front } = this.#network;
    const machines = this.#network.machines.slice(0, instances);
    if (redis) await this.#service.startRedis(front);
    this.instances = machines.map((machine) => new SITES[this.#way](hostOf(machine)));
    const env = { ...scenario.env, REDIS_URL: this.#service.redis?.url, COLLECTOR_URL: `http://${HOST}:${COLLECTOR_PORT}` };
    await Promise.all(this.instances.map((instance) => instance.open({ ...scenario, env })));
    if (!nginx) this.url = this.direct().url;
    else if (nginx === "loopback") await this.#startNginx(machines[0], ["127.0.0.1"], "127.0.0.1");
    else await this.#startNginx(front, machines.map(({ address }) => address), nginx === "public" ? PUBLIC_PROXY : front.address);
  }

  /** The first instance, for a visitor who does not pass through nginx. */
  direct({ ipv6 = false } = {}) {
    const [host, remote] = ipv6 ? [`[${IPV6_INSTANCE}]`, IPV6_VISITOR] : [this.#network.machines[0].address, this.remote];
    return { url: `http://${host}:${PORT}`, remote, defer: (cleanUp) => this.defer(cleanUp) };
  }

  /** The protocols and addresses at which other machines can reach the first instance's machine. */
  async exposed() {
    const { stdout } = await this.#network.machines[0].run(["ss", "-Hltun"]);
    const sockets = stdout.trim().split("\n").map((line) => line.split(/\s+/));
    return sockets.map((columns) => `${columns[0]} ${columns[4]}`).filter((socket) => !/ (127\.|\[::ffff:127\.|\[::1\])/.test(socket)).sort();
  }

  get output() {
    return [this.#service, ...this.instances].map(({ output }) => output).join("\n");
  }

  /** The subjects of all instances. Of one that several have recorded, it has the last instance's values. */
  journal() {
    return Object.assign({}, ...this.instances.map((instance) => instance.journal()));
  }

  confirm() {
    return Promise.all(this.instances.map((instance) => instance.confirm()));
  }

  /** @param {() => unknown} cleanUp */
  defer(cleanUp) {
    this.instances[0].defer(cleanUp);
  }

  async close() {
    for (const instance of this.instances) instance.close();
    await this.#service.close();
    for (const machine of this.#network.machines) await until(async () => !(await hostOf(machine).listens(PORT)), START_MS, () => "the port to close");
  }

  /** @param {Machine} machine @param {string[]} upstreams @param {string} from */
  async #startNginx(machine, upstreams, from) {
    await this.#service.startBalancer({ routing: "address", failover: true, directives: `proxy_bind ${from}; ${FORWARDED}` }, machine);
    await this.#service.balancer.route(upstreams.map((address) => `${address}:${PORT}`));
    this.url = this.#service.url;
  }
}
