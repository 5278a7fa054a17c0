// The command line of the trial, and the trials into which one command expands.

import { parseArgs } from "node:util";
import { LEVELS } from "./setup.mjs";
import { STEPS } from "./steps.mjs";

export const USAGE = `Usage: cargo xtask chaos workers [OPTIONS], or STARLING_BIN=FILE node tests/chaos/workers/main.mjs [OPTIONS]

  --setup SETUP         start: a cluster of three instances; separate: three nodes and three separate workers (start)
  --language js|python  The workers' language (js). PYTHON names an interpreter that has python-socketio
  --level A,B           The workers' options, one trial for each: default, recover, resume or both (both)
  --own-recovery        Node.js workers use socket.io's connectionStateRecovery instead of recover
  --sign-in event       Users sign in by an event, and the application keeps that in a closure. Needs a level without resume
  --route-by KIND       Each group of clients edits one document, whose key is in the query or is the namespace
  --round-trip MS       The delay of the clients' networks (0)
  --presence WHEN       Compare the list of online users after each step, or only the last: each, last or off (each)
  --seed N              The order of the steps, and their targets (1)
  --clients N           (1000)
  --steps N             The number of steps (each kind once)
  --kinds A,B           Run these steps instead: ${Object.keys(STEPS).join(", ")}
  --short               The form of cargo xtask test --all: a few trials with 30 clients, a few steps, and --in-flight 3000
  --in-flight MS        How long an event may be on its way (1000). Raise it on a busy machine
  --tick MS             The time between two rounds of traffic (100). Raise it on a busy machine
  --upgrade             First replace the nodes of RELEASED_BIN and the workers of RELEASED_WORKERS, a built worker/ folder.
                        At the end, roll back to them. Without --setup, each setup is a trial
  --order ORDER         Upgrade separate processes only nodes-first, or only workers-first
  --machines            Run the trial with faults of whole machines instead. It has its own --help
  --dir DIR             Where a failed trial leaves its folder of logs and records
  --check FILE          Check a record.json again instead of running a trial
  --examples N          Examples for each kind of violation in a step (2)

WORKER_PACKAGES names a built worker/ folder to test instead of this tree's.`;
export const ORDERS = { "nodes-first": ["node", "worker"], "workers-first": ["worker", "node"] };
const SETUPS = ["start", "separate"];
const SHORT_SIZE = ["--clients", "30", "--in-flight", "3000", "--presence", "last"];
const SHORT = [
  "--level both --kinds replace-worker,kill-worker,silent-drop,remove-offline,switch-user,kill-node",
  "--setup separate --level both --kinds replace-worker,kill-worker,kill-node",
  "--level default --sign-in event --round-trip 80 --kinds restart-workers",
];
/** The node does most of the work of these steps, so each runs in one language. */
const SHORT_BY_LANGUAGE = {
  js: ["--level recover --route-by query --kinds restart-node+replace-worker", "--setup separate --level both --own-recovery --kinds silent-drop,broken-version"],
  python: ["--level recover --route-by namespace --kinds deploy"],
};
const STRINGS = "setup language level sign-in route-by round-trip presence seed clients steps kinds in-flight tick order dir check examples";
const FLAGS = "own-recovery short upgrade help";
const typed = (type, names) => names.split(" ").map((name) => [name, { type }]);

export class Options {
  #words;
  #values;

  /** @param {string[]} words Of an option that occurs twice, the later value counts. */
  constructor(words) {
    this.#words = words;
    this.#values = parseArgs({ args: words, options: Object.fromEntries([...typed("string", STRINGS), ...typed("boolean", FLAGS)]) }).values;
  }

  toString() {
    return this.#words.join(" ");
  }

  /** @returns {string | boolean | undefined} */
  get(name) {
    return this.#values[name];
  }

  /** @returns {number | undefined} */
  number(name, fallback = undefined) {
    if (this.#values[name] === undefined) return fallback;
    if (!/^\d+$/.test(this.#values[name])) throw new Error(`--${name} must be a whole number`);
    return Number(this.#values[name]);
  }

  /** The option's value, which must be one of the choices. The first is the default. */
  choice(name, choices) {
    const value = this.#values[name] ?? choices[0];
    if (!choices.includes(value)) throw new Error(`--${name} must be ${choices.filter(Boolean).join(" or ")}`);
    return value;
  }

  /** @returns {string[][] | undefined} the command lines of the trials, if these options name several */
  expand() {
    const { short, level, upgrade, order, setup } = this.#values;
    const words = this.#words.filter((word) => word !== "--short");
    if (short) {
      const trials = [...SHORT, ...SHORT_BY_LANGUAGE[this.choice("language", ["js", "python"])]];
      // A command that names its own steps is one trial of the short size.
      return (this.#values.kinds || this.#values.steps || upgrade ? [[]] : trials.map((trial) => trial.split(" "))).map((own) => [...SHORT_SIZE, ...own, ...words]);
    }
    if (level?.includes(",")) return level.split(",").map((one) => [...words, "--level", one]);
    if (upgrade && !setup) return (order ? ["separate"] : SETUPS).map((one) => [...words, "--setup", one]);
    if (upgrade && setup === "separate" && !order) return Object.keys(ORDERS).map((one) => [...words, "--order", one]);
    return undefined;
  }

  /** @returns {Omit<import("./setup.mjs").Setup, "groups" | "nodes" | "tick">} */
  setup() {
    const [language, level] = [this.choice("language", ["js", "python"]), LEVELS[this.choice("level", Object.keys(LEVELS))]];
    const [ownRecovery, signIn] = [Boolean(this.#values["own-recovery"]), this.choice("sign-in", ["handshake", "event"])];
    if (ownRecovery && (language !== "js" || !level.recovery)) throw new Error("--own-recovery needs Node.js workers, and --level recover or both");
    if (signIn === "event" && level.resume) throw new Error("--sign-in event needs --level default or recover: a closure does not resume");
    const separate = this.choice("setup", SETUPS) === "separate";
    const routeBy = this.choice("route-by", [undefined, "query", "namespace"]);
    const when = this.choice("presence", ["each", "last", "off"]);
    const presence = when === "off" ? undefined : when;
    return { separate, language, ...level, ownRecovery, signIn, routeBy, presence, roundTrip: this.number("round-trip", 0) };
  }
}
