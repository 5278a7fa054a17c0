// What a trial reads from the admin port of a node.

export class Admin {
  #url;

  /** @param {string} url */
  constructor(url) {
    this.#url = url;
  }

  /** @returns {Promise<{held: number, workers: {id: string, name: string, state: string, connections: number}[]}>} */
  async report() {
    const { nodes } = await (await fetch(`${this.#url}/api/workers`)).json();
    return nodes[0];
  }

  /** @returns {Promise<string[]>} The ids of the linked workers. */
  async workerIds() {
    return (await this.report()).workers.map(({ id }) => id);
  }

  /** Whether a worker that is not among these ids takes clients. */
  async hasWorkerExcept(/** @type {string[]} */ ids) {
    return (await this.report()).workers.some(({ id, state }) => state === "active" && !ids.includes(id));
  }

  /** Whether a single worker is left, and no connection is between two workers. */
  async isSettled() {
    const { held, workers } = await this.report();
    return held === 0 && workers.length === 1;
  }

  /** @returns {Promise<number>} The sessions that the node has recovered since it started. */
  async recovered() {
    const text = await (await fetch(`${this.#url}/metrics`)).text();
    return Number(/^starling_recoveries_total\{result="recovered"\} (\d+)/m.exec(text)?.[1] ?? 0);
  }
}
