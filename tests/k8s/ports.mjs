// The node ports through which the trials reach an installation from outside the cluster.

/** The most pods that a trial runs. */
const PODS_MAX = 5;

/** @typedef {{ client: string, admin: string }} Addresses */

/**
 * Creates a Service that selects the same pods and client port as the installation's own, and one Service per pod.
 * Returns their addresses by name: `service`, or the pod's name.
 * @param {import("./installation.mjs").Installation} installation
 * @returns {Promise<Record<string, Addresses>>}
 */
export async function openPorts(installation) {
  const { name, cluster } = installation;
  const { spec } = await installation.get("service", name);
  const ports = [
    { name: "client", port: 3000, targetPort: spec.ports[0].targetPort },
    { name: "admin", port: 3001, targetPort: "admin" },
  ];
  const targets = { service: { selector: spec.selector } };
  for (let ordinal = 0; ordinal < PODS_MAX; ordinal += 1) {
    const selector = { "statefulset.kubernetes.io/pod-name": `${name}-${ordinal}` };
    targets[`${name}-${ordinal}`] = { selector, publishNotReadyAddresses: true };
  }
  const items = Object.entries(targets).map(([target, selection]) => ({
    apiVersion: "v1",
    kind: "Service",
    metadata: { name: `trial-${target}` },
    spec: { type: "NodePort", ports, ...selection },
  }));
  const created = JSON.parse(await installation.apply({ apiVersion: "v1", kind: "List", items }));

  // The production overlay closes the admin port to all but labelled pods.
  if ((await installation.get("networkpolicies")).items.length > 0) {
    await installation.apply({
      apiVersion: "networking.k8s.io/v1",
      kind: "NetworkPolicy",
      metadata: { name: "trial-admin" },
      spec: { podSelector: { matchLabels: spec.selector }, ingress: [{ ports: [{ port: "admin" }] }] },
    });
  }
  const addresses = ({ ports }) => ports.map((port) => [port.name, cluster.socketAddress(port.nodePort)]);
  const entry = ({ metadata, spec }) => [metadata.name.replace("trial-", ""), Object.fromEntries(addresses(spec))];
  return Object.fromEntries(created.items.map(entry));
}

/**
 * The sum of the samples in a Prometheus text that have this name, or this name and these labels.
 * @param {string} text
 * @param {string} metric
 */
export function sample(text, metric) {
  const lines = text.split("\n").filter((line) => line.startsWith(`${metric} `) || line.startsWith(`${metric}{`));
  return lines.reduce((total, line) => total + Number(line.split(" ").at(-1)), 0);
}
