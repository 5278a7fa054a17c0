// Runs a scenario on both sites, and finds where the results differ.

import { isDeepStrictEqual } from "node:util";
import { RunSite, StockSite } from "./sites.mjs";
import { TIMED_OUT } from "./visitors.mjs";

/** @typedef {{path: string, stock: any, run: any}} Difference `path` is the scenario's name and the keys to the value, joined by dots. */

/** Headers that describe one hop's framing, or that change with every request. */
const UNCOMPARED = /^(date|connection|keep-alive|content-length|transfer-encoding|sec-websocket-(key|accept))$/;

/** @param {import("./sites.mjs").Site} site @param {import("./sites.mjs").Scenario} scenario */
async function observe(site, scenario) {
  try {
    await site.open(scenario);
    const seen = JSON.stringify(await scenario.visit(site), (key, value) => (UNCOMPARED.test(key) ? undefined : value));
    if (site instanceof StockSite && seen.includes(TIMED_OUT)) throw new Error(`there is nothing to compare: ${seen}`);
    return JSON.parse(seen.replaceAll(`127.0.0.1:${site.port}`, "SITE"));
  } catch (cause) {
    throw new Error(`${site.constructor.name}: ${cause.message}\n${site.output.slice(-3000)}`, { cause });
  } finally {
    site.close();
  }
}

/** Two responses with different statuses are one difference. @param {string} path @returns {Difference[]} */
function differences(path, stock, run) {
  if (isDeepStrictEqual(stock, run)) return [];
  if (stock?.constructor !== Object || run?.constructor !== Object) return [{ path, stock, run }];
  const keys = stock.status === run.status ? Object.keys({ ...stock, ...run }) : ["status"];
  return keys.flatMap((key) => differences(`${path}.${key}`, stock[key], run[key]));
}

/** @param {import("./sites.mjs").Scenario} scenario @returns {Promise<Difference[]>} */
export async function compare(scenario) {
  return differences(scenario.name, await observe(new StockSite(), scenario), await observe(new RunSite(), scenario));
}
