// Test machines: network namespaces on one bridge, with a DNS server and a packet filter.
//
//   await isolate();                          // first, before any test is declared
//   const web = await Machine.create("web");
//   await setRecords("chat.test", [web.address]);
//   const server = web.start(["node", "server.js"], { env: { PORT: "3000" } });
//
// Everything is inside private network, mount and process namespaces that have no link to the outside. Runs therefore
// cannot collide, any port is free, and no process outlives the test. The machines share the file system,
// but each has its own folder for state.
// It needs root and `install::machines` of xtask.

import { execFile, spawn } from "node:child_process";
import { Resolver } from "node:dns/promises";
import { once } from "node:events";
import { existsSync, mkdirSync, readlinkSync, renameSync } from "node:fs";
import { isIPv6 } from "node:net";
import { join } from "node:path";
import { promisify } from "node:util";
import { folder, freshFolder, saved } from "./scratch.mjs";
import { until } from "./wait.mjs";

/** The address of the test's own process, and of the DNS server. */
export const HOST = "10.77.0.1";
/** The addresses of all machines. */
export const SUBNET = "10.77.0.0/16";

/** Holds the network namespace that `isolate` has left. */
const OUTER_NETWORK = "TEST_OUTER_NETWORK";
const NAMESPACES = "/run/netns";
const WAIT_MS = 60_000;

let isolated = false;
let machinesCreated = 0;
/** @type {import("node:child_process").ChildProcess | undefined} */
let dnsServer;
/** @type {Map<string, string[]>} */
const records = new Map();

/** @param {string[]} command */
async function configure([program, ...args], input = "") {
  if (!isolated) throw new Error("call isolate() first");
  const running = promisify(execFile)(program, args);
  running.child.stdin.end(input || undefined);
  await running;
}

/** @param {string[]} lines commands of `ip` @param {string[]} [enter] the command that enters a machine */
const ip = (lines, enter = []) => configure([...enter, "ip", "-batch", "-"], `${lines.join("\n")}\n`);

/** Every address counts as a neighbour on the bridge, so further addresses need no routes. @param {string} device */
const bringUp = (device) => ["link set lo up", `link set ${device} up`, `route add default dev ${device}`];

/** @param {string} address @param {string} device */
const assign = (address, device) =>
  isIPv6(address) ? `address add ${address}/64 dev ${device} nodad` : `address add ${address}/32 dev ${device}`;

/** A reused address keeps its MAC address, so that no ARP entry is stale. @param {string} address */
const mac = (address) => ["02", "00", ...address.split(".").map((byte) => Number(byte).toString(16))].join(":");

/**
 * Runs this script again in private namespaces, and exits with its code. It returns only in that second process, so
 * the code before it runs twice. It also works in a file of `node --test`.
 */
export async function isolate() {
  if (isolated) return;
  const network = readlinkSync("/proc/self/ns/net");
  if ((process.env[OUTER_NETWORK] ?? network) === network) process.exit(await runAgain(network));
  delete process.env[OUTER_NETWORK];
  isolated = true;
  mkdirSync(NAMESPACES, { recursive: true });
  await configure(["mount", "-t", "tmpfs", "tmpfs", NAMESPACES]);
  await configure(["mount", "--bind", saved(`nameserver ${HOST}\n`), "/etc/resolv.conf"]);
  await configure(["chmod", "644", "/etc/resolv.conf"]);
  await ip([`link add hub address ${mac(HOST)} type bridge`, `address add ${HOST}/16 dev hub`, ...bringUp("hub")]);
  await setRecords("host.test", [HOST]);
}

/** @param {string} network @returns {Promise<number>} the exit code */
async function runAgain(network) {
  if (process.getuid() !== 0) throw new Error("test machines need root");
  const unshare = ["unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child"];
  // The shell stays as process 1, and reaps orphans.
  const init = ["sh", "-c", '"$@"; exit $?', "init"];
  const script = [process.execPath, ...process.execArgv, ...process.argv.slice(1)];
  const env = { ...process.env, [OUTER_NETWORK]: network };
  const child = spawn("setpriv", ["--pdeathsig", "KILL", ...unshare, ...init, ...script], { env, stdio: "inherit" });
  const [code] = await once(child, "exit");
  return code ?? 1;
}

/** Gives the test's own process further addresses, such as 203.0.113.7, for `localAddress`. @param {...string} addresses */
export const addAddresses = (...addresses) => ip(addresses.map((address) => assign(address, "hub")));

/**
 * Replaces the addresses of a name, and waits until the DNS server returns them. A name without addresses does not exist.
 * @param {string} name @param {string[]} addresses
 */
export async function setRecords(name, addresses) {
  if (!isolated) throw new Error("call isolate() first");
  records.set(name, [...new Set(addresses)].sort());
  const lines = [...records].flatMap(([each, list]) => list.map((address) => `${address} ${each}\n`));
  // The server may be reading the file, and must not see half of it.
  const file = join(folder, "dns-records");
  renameSync(saved(lines.join("")), file);
  dnsServer?.kill("SIGHUP");
  dnsServer ??= startDnsServer(file);
  const resolver = new Resolver();
  resolver.setServers([HOST]);
  const served = async () => {
    const replies = await Promise.all(["A", "AAAA"].map((type) => resolver.resolve(name, type).catch(() => [])));
    return replies.flat().sort().join() === records.get(name).join();
  };
  await until(served, WAIT_MS, () => `the DNS records of ${name}`);
}

/** @param {string} file the records, in the format of /etc/hosts */
function startDnsServer(file) {
  const foreground = ["--keep-in-foreground", "--conf-file=/dev/null", "--pid-file=", "--user=root", "--log-facility=/dev/null"];
  const names = ["--no-resolv", "--no-hosts", "--address=/#/", `--addn-hosts=${file}`];
  const flags = [...foreground, ...names, `--listen-address=${HOST}`, "--bind-interfaces"];
  const server = spawn("dnsmasq", flags, { stdio: ["ignore", "ignore", "inherit"] });
  server.unref();
  return server;
}

/** The bytes that machines send to each other during `work`, with their IP headers. @param {() => Promise<unknown>} work */
export async function bytesBetweenMachines(work) {
  await configure(["nft", "table bridge traffic { chain counted { type filter hook forward priority 0; counter; }; }"]);
  await work();
  const { stdout } = await promisify(execFile)("nft", ["list table bridge traffic"]);
  await configure(["nft", "delete table bridge traffic"]);
  return Number(/bytes (\d+)/.exec(stdout)[1]);
}

/** Skips the processes that have ended meanwhile. @param {number[]} pids @param {NodeJS.Signals} signal */
export function signalAll(pids, signal) {
  for (const pid of pids) {
    try {
      process.kill(pid, signal);
    } catch (error) {
      if (error.code !== "ESRCH") throw error;
    }
  }
}

/** A process on a machine. */
export class Program {
  /** Both of its output streams so far. */
  output = "";
  stdout = "";

  /** @param {import("node:child_process").ChildProcess} child */
  constructor(child) {
    this.child = child;
    child.stdout?.setEncoding("utf8").on("data", (text) => (this.stdout += text));
    for (const stream of [child.stdout, child.stderr]) stream?.setEncoding("utf8").on("data", (text) => (this.output += text));
    /** @type {Promise<number | string>} its exit code, or the signal that ended it */
    this.exited = once(child, "exit").then(([code, signal]) => code ?? signal);
  }

  get running() {
    return this.child.exitCode === null && this.child.signalCode === null;
  }

  /** Waits until the output matches. @param {RegExp} pattern */
  printed(pattern, ms = WAIT_MS) {
    return until(() => pattern.test(this.output), ms, () => `${pattern} in:\n${this.output}`);
  }

  /** Sends a signal, and returns `exited`. @param {NodeJS.Signals} [signal] */
  stop(signal = "SIGTERM") {
    this.child.kill(signal);
    return this.exited;
  }
}

/** A machine with its own address, loopback interface, host name and temporary folder. */
export class Machine {
  #id;
  #enter;
  #removed = false;

  /** Use `create`. @param {string} id @param {string} name @param {string} address */
  constructor(id, name, address) {
    this.#id = id;
    this.#enter = ["nsenter", `--net=${NAMESPACES}/${id}`, `--uts=${NAMESPACES}/${id}.uts`];
    this.name = name;
    this.address = address;
    this.folder = freshFolder();
  }

  /** @param {string} [name] its host name @param {string} [address] an address in `SUBNET`; by default, a new one */
  static async create(name, address) {
    const number = machinesCreated++;
    const id = `m${number}`;
    const machine = new Machine(id, name ?? id, address ?? `10.77.${1 + Math.floor(number / 250)}.${1 + (number % 250)}`);
    const peer = `peer name eth0 address ${mac(machine.address)} netns ${id}`;
    await ip([`netns add ${id}`, `link add ${id} type veth ${peer}`, `link set ${id} master hub up`]);
    await configure(["touch", `${NAMESPACES}/${id}.uts`]);
    await configure(["unshare", `--uts=${NAMESPACES}/${id}.uts`, "hostname", machine.name]);
    await ip([`address add ${machine.address}/16 dev eth0`, ...bringUp("eth0")], machine.#enter);
    return machine;
  }

  /** The network of the test's own process. It can start programs, but cannot have a fault. @param {string} [address] */
  static host(address = HOST) {
    const machine = new Machine("hub", "host", address);
    machine.#enter = [];
    return machine;
  }

  /** The command line that runs a command on this machine, in the same process. @param {string[]} command */
  command(command) {
    return [...this.#enter, ...command];
  }

  /**
   * Starts a command. `env` adds to the test's variables.
   * @param {string[]} command @param {import("node:child_process").SpawnOptions} [options]
   */
  start(command, options = {}) {
    const [program, ...args] = this.command(command);
    const own = { HOSTNAME: this.name, TMPDIR: this.folder, XDG_STATE_HOME: `${this.folder}-state`, NODE_TEST_CONTEXT: undefined };
    const env = { ...process.env, ...own, ...options.env };
    return new Program(spawn(program, args, { stdio: ["ignore", "pipe", "pipe"], ...options, env }));
  }

  /** Runs a command to its end. @param {string[]} command @param {import("node:child_process").SpawnOptions} [options] */
  async run(command, options) {
    const program = this.start(command, options);
    await once(program.child, "close");
    return { code: await program.exited, stdout: program.stdout, output: program.output };
  }

  /** Adds addresses, such as 203.0.113.7 or 2001:db8::7. @param {...string} addresses */
  addAddresses(...addresses) {
    return ip(addresses.map((address) => assign(address, "eth0")), this.#enter);
  }

  /**
   * Silently drops a protocol's packets to and from other machines: all, or those of one port. DNS and the test's own
   * connections still work.
   * @param {"udp" | "tcp"} protocol @param {number} [port]
   */
  block(protocol, port) {
    const matches = port ? [`${protocol} sport ${port}`, `${protocol} dport ${port}`] : [`meta l4proto ${protocol}`];
    return this.#drop(["iifname", "oifname"], matches);
  }

  /** Silently drops all packets to and from another machine, until `unblock`. @param {Machine} other */
  cutFrom({ address }) {
    return this.#drop(["iifname", "oifname"], [`ip saddr ${address}`, `ip daddr ${address}`]);
  }

  /** Drops a random share of the UDP packets that it sends to other machines, until `unblock`. @param {number} percent */
  loseUdp(percent) {
    return this.#drop(["iifname"], [`meta l4proto udp numgen random mod 100 < ${percent}`]);
  }

  /** @param {number} bytes */
  setMtu(bytes) {
    return ip([`link set eth0 mtu ${bytes}`], this.#enter);
  }

  /** @param {string[]} sides @param {string[]} matches expressions of nftables */
  #drop(sides, matches) {
    const rules = sides.flatMap((side) => matches.map((match) => `${side} ${this.#id} ${match} drop;`));
    const chain = `chain blocked { type filter hook forward priority 0; ${rules.join(" ")} }`;
    return configure(["nft", `table bridge ${this.#id} { ${chain}; }`]);
  }

  /** Ends every `block` of this machine. */
  unblock() {
    return configure(["nft", `add table bridge ${this.#id}; delete table bridge ${this.#id}`]);
  }

  /** Drops all its packets, while its processes run on. */
  unplug() {
    return ip([`link set ${this.#id} nomaster`]);
  }

  /** Ends `unplug`. */
  plug() {
    return ip([`link set ${this.#id} master hub`]);
  }

  /**
   * Delays its packets in each direction, also on a kernel without netem. It needs `install::delay_line` of xtask.
   * @param {number} ms @returns {Promise<() => Promise<void>>} the function that ends the delay
   */
  async delay(ms) {
    const [near, far, bridge] = ["near", "far", "slow"].map((name) => `${this.#id}${name}`);
    const socket = join(freshFolder(), "switch");
    await ip([
      `link add ${bridge} up type bridge`,
      ...[near, far].map((tap) => `tuntap add ${tap} mode tap`),
      `link set ${near} master ${bridge} up`,
      `link set ${far} master hub up`,
    ]);
    // Both programs run until their input ends.
    const line = [new Program(spawn("vde_switch", ["--hub", "--tap", near, "--sock", socket]))];
    await until(() => existsSync(join(socket, "ctl")), WAIT_MS, () => `vde_switch: ${line[0].output}`);
    line.push(new Program(spawn("wirefilter", ["-v", `${socket}:tap://${far}`, "-d", String(ms)])));
    const isUp = async (tap) => (await promisify(execFile)("ip", ["link", "show", tap])).stdout.includes("state UP");
    for (const tap of [near, far]) await until(() => isUp(tap), WAIT_MS, () => `wirefilter: ${line[1].output}`);
    await ip([`link set ${this.#id} master ${bridge}`]);
    return async () => {
      await this.plug();
      await Promise.all(line.map((program) => program.stop("SIGKILL")));
      await ip([near, far, bridge].map((device) => `link delete ${device}`));
    };
  }

  /** The ids of its processes. @returns {Promise<number[]>} */
  async pids() {
    const { stdout } = await promisify(execFile)("ip", ["netns", "pids", this.#id]);
    return (stdout.match(/\d+/g) ?? []).map(Number);
  }

  /** Suspends, continues or kills all its processes. @param {"STOP" | "CONT" | "KILL"} signal */
  async signal(signal) {
    if (!this.#removed) signalAll(await this.pids(), `SIG${signal}`);
  }

  /** Disconnects the machine and then kills its processes, like a power failure. Its address becomes silent. */
  async remove() {
    if (this.#removed) return;
    this.#removed = true;
    await ip([`link delete ${this.#id}`]);
    await configure(["sh", "-c", `ip netns pids ${this.#id} | xargs -r kill -KILL; ip netns delete ${this.#id}`]);
  }
}
