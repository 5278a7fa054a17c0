// The rooms that may have members on one node, as hash buckets. A wrong entry costs a delay or a write, and no event.

const BUCKETS = 1 << 18;

/** FNV-1a over UTF-16 code units. */
export function bucketOf(room: string): number {
  let hash = 0x811c9dc5;
  for (let at = 0; at < room.length; at++) hash = Math.imul(hash ^ room.charCodeAt(at), 0x01000193);
  return hash & (BUCKETS - 1);
}

export class Interest {
  /**
   * For each hash bucket of room names, how many of the node's threads have reported members. Undefined until the first
   * report, and so always on a link that is tunnelled through another node.
   */
  #threads: Uint8Array | undefined;

  update(added: number[], removed: number[]): void {
    const threads = (this.#threads ??= new Uint8Array(BUCKETS));
    for (const bucket of added) threads[bucket]!++;
    for (const bucket of removed) threads[bucket]!--;
  }

  /** No buckets stand for a whole namespace. */
  mayHave(buckets: number[]): boolean {
    for (let at = 0; at < buckets.length; at++) if (this.#threads?.[buckets[at]!] !== 0) return true;
    return buckets.length === 0;
  }
}
