// Counts the operations of other processes that arrive through the application's adapter, for `starling status`.
//
// An adapter applies each operation of its own process once too: at once, or after a round trip. Nothing marks those,
// so the count is the number that it has applied less the number that this process has issued.

export class Arrivals {
  /** Negative while operations of this process are on their way. */
  #balance = 0;

  noteIssued(): void {
    this.#balance--;
  }

  noteApplied(): void {
    this.#balance++;
  }

  /** The number since the last call. */
  take(): number {
    const count = Math.max(0, this.#balance);
    this.#balance -= count;
    return count;
  }
}
