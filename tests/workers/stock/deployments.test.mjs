// Runs the same deployments on stock servers and under `starling start`, and compares what they and their visitors see.

import { isolate } from "../../support/machines.mjs";
import { compareAll } from "./compare.mjs";
import { createNetwork, Deployment } from "./deployment.mjs";
import deployments from "./scenarios/deployments.mjs";

await isolate();
const network = await createNetwork();
compareAll(deployments, (way) => new Deployment(way, network));
