// The dashboard and the alerts on a real Prometheus that reads three real nodes.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { after, before, describe, test } from "node:test";
import { closeAll, connect, join } from "../support/client.mjs";
import { freePorts, startCluster } from "../support/cluster.mjs";
import { talk } from "../support/traffic.mjs";
import { until } from "../support/wait.mjs";

const FOLDER = new URL("../../k8s/components/podmonitor/", import.meta.url);
const READY_MS = 40_000;
/** Values for Grafana's variables. The interval covers the whole run, so every rate includes the traffic. */
const VARIABLES = { "$__rate_interval": "10m", $namespace: ".*" };

describe("a Prometheus that reads three nodes", () => {
  let cluster, prometheus, url, client;

  before(async () => {
    cluster = await startCluster(3);
    const [ports] = await freePorts(1);
    url = `http://127.0.0.1:${ports.client}`;
    prometheus = start(ports.client);
    await until(async () => (await ask("query", { query: "sum(up)" }))[0]?.value[1] === "3", READY_MS, () => "Prometheus to read three nodes");
    // On all nodes, and long enough for rates.
    for (const node of cluster.nodes) client = await connect(node.url);
    await talk(cluster.nodes[0].url, [{}, {}, { transports: ["polling"] }], { together: 3, every: 100, ms: 3_000 });
  });

  after(async () => {
    closeAll();
    prometheus?.kill("SIGKILL");
    if (prometheus) await once(prometheus, "exit");
    // A node that stops in peace would wait for the one that was killed.
    await Promise.all((cluster?.nodes ?? []).map((node) => node.stop("SIGKILL")));
    await cluster?.stop();
  });

  /** Prometheus with the alerts as they are, and names of nodes where Kubernetes would write them. */
  function start(port) {
    const file = (name, text) => {
      writeFileSync(path.join(cluster.folder, name), text);
      return path.join(cluster.folder, name);
    };
    // What the Prometheus Operator does: the rules are what the object says under `spec`.
    const [, rules] = readFileSync(new URL("alerts.yaml", FOLDER), "utf8").split("\nspec:\n");
    file("rules.yaml", rules.replace(/^ {2}/gm, ""));
    const targets = cluster.nodes.map((node) => ({ targets: [new URL(node.admin).host], labels: { namespace: "chat", pod: node.name } }));
    const config = {
      global: { scrape_interval: "1s", scrape_timeout: "1s", evaluation_interval: "1s" },
      rule_files: ["rules.yaml"],
      scrape_configs: [{ job_name: "chat/starling", static_configs: targets }],
    };
    const flags = [`--config.file=${file("prometheus.yaml", JSON.stringify(config))}`, `--web.listen-address=127.0.0.1:${port}`];
    flags.push(`--storage.tsdb.path=${path.join(cluster.folder, "prometheus")}`, "--log.level=error");
    return spawn("prometheus", flags, { stdio: ["ignore", "inherit", "inherit"] });
  }

  /** What Prometheus answers; nothing while it begins. */
  async function ask(call, parameters = {}) {
    const answer = await fetch(`${url}/api/v1/${call}?${new URLSearchParams(parameters)}`).catch(() => undefined);
    if (!answer || answer.status === 503) return [];
    const { status, error, data } = await answer.json();
    assert.equal(status, "success", `${JSON.stringify(parameters)}: ${error}`);
    return data.result ?? data;
  }

  test("every query of the dashboard has an answer in numbers", async () => {
    const { panels } = JSON.parse(readFileSync(new URL("dashboard.json", FOLDER), "utf8"));
    // A scrape that times out hides its node until the next one, so all queries use one instant with complete scrapes.
    let time;
    const isComplete = async () => {
      // The series of a name begins with its first event, so a rate needs events after the next scrape.
      await join(client, "lobby");
      time = Date.now() / 1_000 - 2;
      const query = "sum(up) == 3 and sum(starling_connections) == 6 and sum(rate(starling_deliveries_total[10m])) > 0 and sum(rate(starling_events_total[10m])) > 0";
      return (await ask("query", { query, time })).length > 0;
    };
    await until(isComplete, READY_MS, () => "Prometheus to see three nodes, six connections and their traffic");
    const figures = {};
    for (const { title, targets } of panels) {
      for (const { expr } of targets) {
        const query = Object.entries(VARIABLES).reduce((text, [name, value]) => text.replaceAll(name, value), expr);
        const values = (await ask("query", { query, time })).map(({ value }) => Number(value[1]));
        assert.ok(values.length > 0 && values.every(Number.isFinite), `${title}: ${query} has ${JSON.stringify(values)}`);
        figures[title] = values.reduce((sum, value) => sum + value, 0);
      }
    }
    assert.equal(figures.Nodes, 3);
    assert.equal(figures.Connections, 6);
    assert.equal(figures["Links between nodes"], 6);
    for (const moved of ["Deliveries a second", "Messages accepted, by source", "Memory", "Processor", "Events by name"]) assert.ok(figures[moved] > 0, moved);
  });

  test("every alert can be judged, and none is on its way while all is well", async () => {
    const rules = (await ask("rules")).groups.flatMap((group) => group.rules);
    assert.ok(rules.length > 0);
    for (const { name, health, lastError } of rules) assert.equal(health, "ok", `${name}: ${lastError}`);
    // Slots that were just taken into use get their second copy within a moment.
    let alerts;
    const quiet = async () => (alerts = (await ask("alerts")).alerts).length === 0;
    await until(quiet, READY_MS, () => `no alert; there is ${JSON.stringify(alerts)}`);
  });

  test("a node that is killed is noticed", async () => {
    await cluster.nodes[2].stop("SIGKILL");
    const noticed = async () => (await ask("alerts")).alerts.some(({ labels }) => labels.alertname === "StarlingNodeDown" && labels.pod === "gw-2");
    await until(noticed, READY_MS, () => "an alert that a node is down");
  });
});
