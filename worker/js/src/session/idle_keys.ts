// The routing keys that this worker remembers without a connection, each with the number of its grant.
//
// Any client can name a key. So those that no connection has used have their own limit, and cannot displace the others.

/** The limit of each kind. Beyond it, the keys that have been idle longest are forgotten. */
const KEYS_MAX = 100_000;
/** Finding the oldest entry of a `Map` passes all the deleted ones, so many are forgotten at a time. */
const BATCH = 1000;

export class IdleKeys {
  readonly #used = new Map<string, number>();
  readonly #named = new Map<string, number>();
  #forgotten = 0;

  get size(): number {
    return this.#used.size + this.#named.size;
  }

  get forgotten(): number {
    return this.#forgotten;
  }

  has(key: string): boolean {
    return this.#used.has(key) || this.#named.has(key);
  }

  add(key: string, number: number, wasUsed: boolean): void {
    const keys = wasUsed ? this.#used : this.#named;
    if (keys.set(key, number).size < KEYS_MAX + BATCH) return;
    for (const oldest of keys.keys()) {
      if (keys.size === KEYS_MAX) return;
      keys.delete(oldest);
      this.#forgotten++;
    }
  }

  /** Removes a key, if it is there. */
  take(key: string): { number: number | undefined; wasUsed: boolean } {
    const number = this.#used.get(key) ?? this.#named.get(key);
    this.#named.delete(key);
    return { number, wasUsed: this.#used.delete(key) };
  }
}
