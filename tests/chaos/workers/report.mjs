// Prints the violations of a trial by step and kind, with the faults and the client's history that explain them.

import { check, coverage, situations } from "./check.mjs";
import { indexBy, indexed } from "./check/record.mjs";

/** Prints examples from `examples` clients for each kind. Returns whether the trial passed. */
export function report(raw, examples) {
  const record = indexed(raw);
  const counts = Object.entries(coverage(raw));
  const unchecked = counts.filter(([, count]) => count === 0).map(([name]) => ({ kind: "no-traffic", at: raw.end, text: name }));
  const violations = [...check(raw), ...unchecked];
  const failed = printByStep(record, violations, examples);
  const reconnects = record.clients.flatMap(({ connections }) => connections).filter(({ fresh }) => !fresh);
  const recovered = reconnects.filter((connection) => connection.recovered).length;
  const restored = record.entries("connection").filter((admission) => admission.recovered).length;
  console.log(`\nchecked: ${counts.map(([name, count]) => `${count} ${name}`).join(", ")}`);
  const arisen = Object.entries(situations(raw)).filter(([, count]) => count > 0);
  if (arisen.length > 0) console.log(`including: ${arisen.map(([name, count]) => `${count} ${name}`).join(", ")}`);
  console.log(`${reconnects.length} reconnects, ${recovered} recovered; workers resumed or recovered ${restored} sockets; ${violations.length} violations`);
  console.log(`${record.steps.length} rounds, ${record.steps.length - failed.length} clean`);
  return failed.length === 0;
}

/** Prints violations under the steps in which they happened, and returns those steps. */
export function printByStep(record, violations, examples) {
  const during = indexBy(violations, ({ at }) => record.stepAt(at));
  const failed = record.steps.filter((step) => during(step).length > 0);
  for (const step of failed) {
    const date = new Date(record.startedOn + step.from - record.start).toISOString();
    console.log(`\nstep ${record.steps.indexOf(step)}: ${step.name}, from ${record.time(step.from)} (${date})`);
    for (const { kind, target, from, to } of record.faults) {
      if (record.stepAt(from) !== step || !["stop", "kill", "freeze"].includes(kind)) continue;
      console.log(`  ${kind} ${target} from ${record.time(from)} to ${record.time(Math.min(to, record.end))}`);
    }
    printViolations(record, during(step), examples);
  }
  return failed;
}

function printViolations(record, violations, examples) {
  const titleOf = ({ kind, about }) => (about ? `${kind} (${about})` : kind);
  const titled = indexBy(violations, titleOf);
  for (const title of new Set(violations.map(titleOf))) {
    const subjectOf = (violation) => violation.client ?? violation;
    const [subjects, of] = [[...new Set(titled(title).map(subjectOf))], indexBy(titled(title), subjectOf)];
    console.log(`  VIOLATION ${title}: ${titled(title).length} times${titled(title)[0].client ? `, ${subjects.length} clients` : ""}`);
    for (const own of subjects.slice(0, examples).map(of)) {
      const [{ client, at, text }] = own;
      const more = own.length > 1 ? ` (${own.length - 1} more until ${record.time(own.at(-1).at)})` : "";
      console.log(`    ${record.time(at)} ${client ? `${client.name} [${client.transports}]: ` : ""}${text}${more}`);
      if (client) console.log(`      ${historyAround(record, client, at)}`);
    }
  }
}

function historyAround(record, client, time) {
  const events = [
    ...client.connections.flatMap(({ at, node, recovered, endedAt, reason, detail }) => [
      [at, `${recovered ? "recovered" : "connected"} on ${node}`],
      [endedAt, detail ? `${reason} (${detail})` : reason],
    ]),
    ...record.admissionsOf(client.name).map(({ at, source, id, recovered }) => [at, `${source} ${recovered ? "restored" : "admitted"} ${id}`]),
    ...record.faultsOf(client.name).map(({ from, kind }) => [from, kind]),
  ].filter(([at]) => at !== undefined).sort(([a], [b]) => a - b);
  const near = [...events.filter(([at]) => at <= time).slice(-4), ...events.filter(([at]) => at > time).slice(0, 3)];
  return near.map(([at, text]) => `${record.time(at)} ${text}`).join("; ");
}
