// Makes one function of the worker package throw. FAULT is "FILE EXPORT.MEMBER", or only the file that fails to load.
// With FAULT_GATE, an asynchronous function first calls the application's `meanwhile` and waits for that file.

const { existsSync } = require("node:fs");
const { Module } = require("node:module");
const { setTimeout: sleep } = require("node:timers/promises");

const [file, path] = process.env.FAULT.split(" ");

function fail() {
  throw new Error("injected");
}

async function failAtGate() {
  globalThis.meanwhile?.();
  console.log("> at the gate");
  while (!existsSync(process.env.FAULT_GATE)) await sleep(20);
  fail();
}

const { load } = Module.prototype;
Module.prototype.load = function (filename) {
  load.call(this, filename);
  if (!filename.endsWith(`/dist/cjs/${file}.js`)) return;
  if (!path) fail();
  const [name, method] = path.split(".");
  const owner = method ? this.exports[name].prototype : this.exports;
  owner[method ?? name] = process.env.FAULT_GATE ? failAtGate : fail;
};
