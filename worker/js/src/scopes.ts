// Asynchronous contexts for the application's code. One link carries many clients, so without them a value that one
// client's handler has put into an `AsyncLocalStorage` would reach the handlers of others.

import { AsyncResource } from "node:async_hooks";

export class Scopes {
  /** The context in which the worker was created. No code of the application runs in it. */
  readonly #root = new AsyncResource("starling");

  /** A context that inherits from the root alone, whichever context the caller has. */
  create(): AsyncResource {
    return this.#root.runInAsyncScope(() => new AsyncResource("starling"));
  }
}
