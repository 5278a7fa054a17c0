// Refuses a node that is too old for this package.

import { StarlingError } from "../errors.js";

/** The revision of the protocol that nodes of 0.7.0 have. */
const OLDEST = 7;
const TOO_OLD = "the node is older than Starling 0.7.0: upgrade all nodes and worker packages to 0.7.0 first";

/** `revision` is NaN if the node has stated none. */
export function refusalOfRevision(revision: number): StarlingError | undefined {
  return revision >= OLDEST ? undefined : new StarlingError("link_refused", TOO_OLD);
}
