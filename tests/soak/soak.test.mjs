// The verdicts of `cargo xtask trial soak`: on growth, on history, and on a record that is trimmed while it is checked.

import assert from "node:assert/strict";
import { test } from "node:test";
import { trend } from "./growth.mjs";
import { stored } from "./history.mjs";
import { Ledger } from "./ledger.mjs";
import { indexed } from "../chaos/workers/check/record.mjs";

const MINUTE = 60_000;

test("steady growth is found under noise and peaks, which alone are flat", () => {
  const isFlat = (valueAt) => trend(Array.from({ length: 30 }, (_, n) => ({ at: n * MINUTE, value: valueAt(n) })), 1).isFlat;
  const shapes = {
    constant: () => 50,
    noise: (n) => 50 + 3 * Math.sin(n * n),
    sawtooth: (n) => 50 + (n % 4) * 3,
    "peaks at the end": (n) => (n >= 28 ? 200 : 50),
  };
  for (const [name, shape] of Object.entries(shapes)) {
    assert.ok(isFlat(shape), name);
    assert.ok(!isFlat((n) => shape(n) + n / 5), `${name} with a leak`);
  }
  assert.ok(!isFlat((n) => 50 + 3 * Math.floor(n / 10)), "a leak at every tenth operation");
  assert.ok(isFlat((n) => 80 - n), "falling");
  assert.ok(isFlat((n) => n / 50) && !isFlat((n) => n / 20), "small values");
});

const emptyRecord = () => ({
  ...{ resume: true, recovery: true, inFlight: 500, start: 0, steps: [{ from: 0 }] },
  ...{ faults: [], additions: [], newcomers: [], lags: [], failures: [], journal: [], clients: [] },
});

test("history must have each confirmed message once, unless its worker was killed", () => {
  const emit = (n, more) => ({ type: "emit", source: "w0", to: "chat:0", n, at: n * 1000, ...more });
  const journal = [emit(1), emit(2), emit(3), emit(4, { unconfirmed: true }), emit(5, { to: "room:0" }), emit(6), emit(7, { api: true }), emit(10)];
  const faults = [6000, 7000].map((from) => ({ kind: "kill", target: "w0", from, to: from + 10 }));
  const messages = [1, 2, 2].map((n) => ({ room: "chat:0", args: ["w0", n] }));
  const found = [...stored(indexed({ ...emptyRecord(), journal, faults }), { about: "backup", from: 10_100, to: 10_200, messages })];
  assert.deepEqual(found.map(({ kind, at }) => [kind, at]), [["stored-twice", 2000], ["not-stored", 3000], ["not-stored", 7000]]);
});

/**
 * Checks an hour of one client, which gets an event each second and whose socket moves to another worker every ten minutes.
 * @param {(second: number) => number[]} arrivals the events that arrive in a second
 */
function anHour(arrivals) {
  const connection = { at: 0, joinedAt: 0, id: "id", node: "gw-0", fresh: true, recovered: false, received: [], sent: [] };
  const own = { ...emptyRecord(), clients: [{ name: "c0", group: 0, refusals: [], connections: [connection] }] };
  const [ledger, found, sizes] = [new Ledger(), [], []];
  for (let n = 1; n <= 3600; n += 1) {
    const at = n * 1000;
    if (n % 600 === 1) ledger.append([{ type: "connection", source: `w${n}`, client: "c0", id: "id", at, recovered: n > 1 }]);
    ledger.append([{ type: "emit", source: "w0", to: "room:0", n, at }]);
    connection.received.push(...arrivals(n).map((arrived) => ({ source: "w0", n: arrived, at })));
    ledger.addVisitor({ name: `v${n}`, group: null, refusals: [], connections: [], leftAt: at });
    if (n % 60 !== 0) continue;
    const record = ledger.record({ ...own, end: at });
    found.push(...ledger.check(record, n === 3600).map(({ kind, at: time }) => `${kind} ${time / 1000}`));
    sizes.push(record.journal.length + record.clients.length + connection.received.length);
    ledger.trim(record);
  }
  return { found, sizes };
}

test("the ledger keeps a few minutes, and trimming it causes no violation", () => {
  const { found, sizes } = anHour((n) => [n]);
  assert.deepEqual(found, []);
  assert.ok(Math.max(...sizes.slice(0, -1)) < 3 * 200, `sizes: ${sizes}`);
});

test("the ledger reports each violation once, wherever it is in a round", () => {
  const lost = [100, 1200, 1229, 1230, 1231, 3599];
  assert.deepEqual(anHour((n) => (lost.includes(n) ? [] : [n])).found, lost.map((n) => `lost ${n}`));
  const repeats = { 2000: [2000, 1990], 3000: [3000, 50] };
  assert.deepEqual(anHour((n) => repeats[n] ?? [n]).found, ["duplicate 2000", "foreign 3000"]);
});

test("a late event is not lost while it is on its way, and not foreign when its emit is trimmed", () => {
  const delayed = (from, to) => (n) => (n < from || n > to ? [n] : Array.from({ length: n === to ? to - from + 1 : 0 }, (_, index) => from + index));
  assert.deepEqual(anHour(delayed(590, 605)).found, []);
  assert.deepEqual(anHour(delayed(590, 640)).found, []);
});
