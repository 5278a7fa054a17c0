// The page requests of a load. No request is repeated.

import { Agent, request } from "node:http";
import { text } from "node:stream/consumers";

const TIMEOUT_MS = 10_000;

export class Pages {
  count = 0;
  slowestMs = 0;
  /** As an ingress controller does, it keeps connections open. Without a timeout, it would ignore the header `Keep-Alive`. */
  #agent = new Agent({ keepAlive: true, timeout: 60_000 });
  /** @type {Set<Promise<void>>} */
  #open = new Set();
  /** @type {Set<string>} */
  #versions = new Set();

  /** Rejects unless the status is 200. @param {string} method @param {string} url */
  request(method, url) {
    const began = performance.now();
    const page = this.#load(method, url).finally(() => {
      this.#open.delete(page);
      this.slowestMs = Math.max(this.slowestMs, performance.now() - began);
    });
    this.#open.add(page);
    return page;
  }

  /** Resolves when the pages that have been requested so far have ended. */
  drain() {
    return Promise.allSettled(this.#open);
  }

  /** The versions of the application that have served those pages, in the order of their first. */
  async versions() {
    await this.drain();
    return [...this.#versions];
  }

  close() {
    this.#agent.destroy();
  }

  /** Every second request opens a connection of its own. @param {string} method @param {string} url */
  async #load(method, url) {
    const options = { method, agent: this.count++ % 2 === 0 && this.#agent, signal: AbortSignal.timeout(TIMEOUT_MS) };
    const response = await new Promise((resolve, reject) => request(url, options, resolve).on("error", reject).end());
    const body = await text(response);
    if (response.statusCode !== 200) throw new Error(`${method} ${url}: ${response.statusCode} ${body.trim()}`);
    this.#versions.add(body);
  }
}
