// A promise whose work starts when it is first awaited. Most applications ignore the result of `socket.join`.

export class LazyPromise extends Promise<void> {
  static override readonly [Symbol.species] = Promise;
  readonly #start: () => Promise<void>;
  #started: Promise<void> | undefined;

  constructor(start: () => Promise<void>) {
    super((resolve) => resolve());
    this.#start = start;
  }

  /** `await`, `catch`, `finally` and `Promise.all` all call this. */
  override then<Value = void, Fallback = never>(
    resolved?: ((value: void) => Value | PromiseLike<Value>) | null,
    rejected?: ((reason: unknown) => Fallback | PromiseLike<Fallback>) | null,
  ): Promise<Value | Fallback> {
    return (this.#started ??= this.#start()).then(resolved, rejected);
  }
}
