// The open links, arranged so that a frame for all of them costs the same for any number of carried ones.

import type { Link } from "./link.js";

export class Fanout {
  /** Oldest first. */
  readonly links: readonly Link[];
  /** The link whose node carries others. */
  readonly home: Link | undefined;
  /** The links with a socket of their own, without the home link. */
  readonly #direct: readonly Link[];
  readonly #hasCarried: boolean;

  constructor(links: Iterable<Link>) {
    this.links = [...links];
    this.home = this.links.find((link) => link.carrier);
    this.#direct = this.links.filter((link) => !link.isCarried && link !== this.home);
    this.#hasCarried = this.links.some((link) => link.isCarried);
  }

  /** Sends one copy of whole frames for the home link and the carried ones. Returns the links that still need them. */
  share(run: Buffer, volatile: boolean, except: Link | undefined): readonly Link[] {
    const carrier = this.#hasCarried && !except?.isCarried ? this.home?.carrier : undefined;
    carrier?.sendToAll(run, volatile, except !== this.home);
    const rest = carrier ? this.#direct : this.links;
    return except ? rest.filter((link) => link !== except) : rest;
  }
}
