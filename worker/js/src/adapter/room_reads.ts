// Notices that the application reads `adapter.rooms`, which has only the sockets of this process.

const READS = ["get", "has", "keys", "values", "entries", "forEach", Symbol.iterator] as const;

let isOwnRead = false;

/** Runs code of the worker that uses a room table. */
export function unwatched<T>(use: () => T): T {
  const before = isOwnRead;
  isOwnRead = true;
  try {
    return use();
  } finally {
    isOwnRead = before;
  }
}

export class RoomReads {
  #notify: (() => void) | undefined;

  /** `notify` is called for the first read. */
  constructor(notify: () => void) {
    this.#notify = notify;
  }

  /** Observes the table itself, because the application may have stored a reference to it. */
  watch(rooms: Map<unknown, unknown>): void {
    if (!this.#notify) return;
    for (const name of READS) {
      const read = rooms[name];
      const value = (...args: unknown[]): unknown => {
        if (!isOwnRead) this.#noteRead(rooms);
        return Reflect.apply(read, rooms, args);
      };
      Object.defineProperty(rooms, name, { value, configurable: true, writable: true });
    }
  }

  #noteRead(rooms: Map<unknown, unknown>): void {
    for (const name of READS) Reflect.deleteProperty(rooms, name);
    this.#notify?.();
    this.#notify = undefined;
  }
}
