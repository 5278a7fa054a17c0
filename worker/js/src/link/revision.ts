// Refuses a node that is too old for this package.

import { StarlingError } from "../errors.js";

/** The protocol revision of a node of 0.8.0. One of 0.7.0 states the same, but its WELCOME lacks `values`. */
const OLDEST = 7;
export const TOO_OLD = "the node is older than Starling 0.8.0: upgrade all nodes and worker packages to 0.8.0 first";

/** The error for a node that is too old, if it is. `revision` is NaN if the node has sent none. */
export function refusalOfRevision(revision: number): StarlingError | undefined {
  return revision >= OLDEST ? undefined : new StarlingError("link_refused", TOO_OLD);
}
