"""Prints the kustomize files that derive from the chart, as a JSON object of texts by their path below `k8s`.

Usage, in the root of the tree: render.py HELM-TEMPLATE-COMMAND...

Objects come from `helm template`, and a patch is the difference between two releases. This file adds only what
kustomize does differently. Users' own patches address list items by index, so the order of every list must stay.
"""

import json
import subprocess
import sys
import tomllib
from typing import Any

import yaml

Object = dict[str, Any]

HEADER = "# Rendered by `cargo xtask k8s render` from k8s/chart, whose templates and values explain the settings.\n"
NODES = "StatefulSet/starling"
WORKERS = "Deployment/starling-worker"
INSTANCE = "app.kubernetes.io/instance"
CLUSTER = "starling-cluster"
# overlays/production keeps the keys of tokens and of the HTTP API in a second Secret.
AUTH_SECRET = {
    "extraVolumes": [{"name": "auth", "secret": {"secretName": "starling-auth", "defaultMode": 0o440}}],
    "extraVolumeMounts": [{"name": "auth", "mountPath": "/etc/starling-auth", "readOnly": True}],
}


class Release:
    """The chart's objects by `KIND/NAME` and the nodes' configuration, both adapted to kustomize."""

    def __init__(self, values: Object, file: str = "values.yaml") -> None:
        # kustomize restarts the pods through a hash in the ConfigMap's name.
        values = {**values, "restartOnConfigChange": False}
        command = [*sys.argv[1:], "--no-hooks", "--values", f"k8s/chart/{file}", "--values", "-"]
        output = subprocess.check_output(command, input=json.dumps(values), text=True)
        loaded = yaml.load_all(output, getattr(yaml, "CSafeLoader", yaml.SafeLoader))
        self._objects = {f"{it['kind']}/{it['metadata']['name']}": adapt(it) for it in loaded if it}
        self.config = tomllib.loads(self["ConfigMap/starling-config"]["data"]["starling.toml"])
        # A variable, so that it also applies to a user's own starling.toml.
        expected = self.config["cluster"].pop("expected_nodes")
        container(self[NODES])["env"].append(variable("cluster", "expected_nodes", expected))

    def __getitem__(self, name: str) -> Object:
        return self._objects[name]


def adapt(item: Any) -> Any:
    """Removes what belongs to Helm, and what the released kustomizations do not have."""
    name, labels = item["metadata"]["name"], item["metadata"]["labels"]
    item["metadata"] = {
        "name": name,
        "labels": without(labels, INSTANCE, "app.kubernetes.io/managed-by", "helm.sh/chart"),
    }
    # Kubernetes then derives the policy from the tag that the user sets.
    item = without(item, "imagePullPolicy")
    if item["kind"] == "Deployment":
        link_through_annotation(item)
        return item
    # Selectors omit the cluster's label: the StatefulSet's is immutable, and pods of the first release lack the label.
    # components/shared-namespace adds it. Only the pod template, which is replaced with the pods, keeps it.
    wide = without(item, CLUSTER)
    if item["kind"] == "StatefulSet":
        wide["spec"]["template"] = without(item["spec"]["template"], INSTANCE)
    return wide


def link_through_annotation(workers: Object) -> None:
    """Takes the nodes' address from an annotation, which `namePrefix` can rename. Every overlay has that Service."""
    workers["spec"]["template"]["metadata"]["annotations"] = {"starling-nodes": "starling-headless"}
    source = {"fieldRef": {"fieldPath": "metadata.annotations['starling-nodes']"}}
    env = container(workers)["env"]
    next(it for it in env if it["name"] == "STARLING_URL")["value"] = "http://$(STARLING_NODES):3001"
    env.insert(0, {"name": "STARLING_NODES", "valueFrom": source})


def without(value: Any, *keys: str) -> Any:
    """A copy that has none of these keys, at any depth."""
    if isinstance(value, dict):
        return {key: without(inner, *keys) for key, inner in value.items() if key not in keys}
    return [without(inner, *keys) for inner in value] if isinstance(value, list) else value


def container(workload: Object) -> Any:
    return workload["spec"]["template"]["spec"]["containers"][0]


def variable(section: str, key: str, value: object) -> Object:
    return {
        "name": f"STARLING_{section}__{key}".upper(),
        "value": value if isinstance(value, str) else json.dumps(value),
    }


def with_variables(old: Release, new: Release) -> Release:
    """Gives `new` its changed settings as variables, for a patch that leaves starling.toml to the user."""
    for section, table in difference(old.config, new.config).items():
        container(new[NODES])["env"] += [variable(section, key, value) for key, value in table.items()]
    return new


def difference(old: Any, new: Any) -> Any:
    """The parts of `new` that are added or changed. List items are matched by name."""
    if isinstance(old, dict):
        return {key: difference(old.get(key), value) for key, value in new.items() if old.get(key) != value}
    if isinstance(old, list) and all("name" in item for item in new):
        known = {item["name"]: item for item in old}
        return [{"name": it["name"], **difference(known.get(it["name"]), it)} for it in new if it not in old]
    return new


def merge_patch(name: str, old: Release, new: Release) -> str:
    """A strategic merge patch. It omits the volume claim templates, which it could only replace as a whole."""
    spec = without(difference(old[name]["spec"], new[name]["spec"]), "volumeClaimTemplates")
    item = new[name]
    identity = {"apiVersion": item["apiVersion"], "kind": item["kind"], "metadata": {"name": item["metadata"]["name"]}}
    return to_yaml({**identity, "spec": spec})


def replace_patch(item: Any, path: str) -> str:
    """A JSON patch that sets `path` to its value in `item`."""
    for step in path.split("/")[1:]:
        item = item[int(step) if isinstance(item, list) else step]
    return to_yaml([{"op": "replace", "path": path, "value": item}])


def pages_egress_patch(pages: Release) -> str:
    """A JSON patch that adds the last egress rule. Its port is a name, so that users patch only the Deployment."""
    rule = without(pages["NetworkPolicy/starling"]["spec"]["egress"][-1], INSTANCE)
    rule["ports"][0]["port"] = container(pages[WORKERS])["ports"][0]["name"]
    return to_yaml([{"op": "add", "path": "/spec/egress/-", "value": rule}])


class IndentedLists(yaml.SafeDumper):
    def increase_indent(self, flow: bool = False, indentless: bool = False) -> None:
        super().increase_indent(flow, False)


def to_yaml(*documents: object) -> str:
    return HEADER + yaml.dump_all(documents, Dumper=IndentedLists, sort_keys=False)


def to_toml(config: Object) -> str:
    """Writes keys and namespaces as arrays of tables, so that users can append their own."""
    sections = {"admin.keys": config["admin"]["keys"], **{key: it for key, it in config.items() if key != "admin"}}
    text = HEADER + "# To change it, copy it into your own overlay: see docs/reference/kubernetes.md.\n"
    for name, section in sorted(sections.items(), key=lambda pair: pair[0] == "namespace"):
        title, tables = (f"[[{name}]]", section) if isinstance(section, list) else (f"[{name}]", [section])
        for table in tables:
            text += f"\n{title}\n" + "".join(f"{key} = {toml_value(value)}\n" for key, value in table.items())
    return text


def toml_value(value: object) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{key} = {toml_value(inner)}" for key, inner in value.items()) + "}"
    return json.dumps(value)


def production_config(production: Release) -> str:
    text = to_toml(production.config)
    for key in ("admin", "jwt", "publish"):
        text = text.replace(f"/etc/starling-key/{key}.key", f"/etc/starling-auth/{key}.key")
    return text


def files() -> dict[str, str]:
    base = Release({})
    local = with_variables(base, Release({}, "values-local.yaml"))
    production = Release(AUTH_SECRET, "values-production.yaml")
    options = Release({"autoscaling": {"enabled": True}, "monitoring": {"enabled": True}})
    tls = Release({"tls": {"secretName": "starling-tls"}})
    application = {"enabled": True, "image": "application", "readyPort": 3003}
    workers = Release({"workers": application, "config": {"namespace": None}})
    serving = {"workers": {**application, "port": 8080}, "config": {"namespace": None, "workers": {"serve_http": True}}}
    pages = with_variables(workers, Release({**serving, "networkPolicy": {"enabled": True}}))
    claim = "/spec/volumeClaimTemplates/0/spec"
    return {
        "base/pod-disruption-budget.yaml": to_yaml(base["PodDisruptionBudget/starling"]),
        "base/service-client.yaml": to_yaml(base["Service/starling"]),
        "base/service-headless.yaml": to_yaml(base["Service/starling-headless"]),
        "base/starling.toml": to_toml(base.config),
        "base/statefulset.yaml": to_yaml(base[NODES]),
        "components/hpa/autoscaler.yaml": to_yaml(options["HorizontalPodAutoscaler/starling"]),
        "components/networkpolicy/networkpolicy.yaml": to_yaml(production["NetworkPolicy/starling"]),
        "components/podmonitor/podmonitor.yaml": to_yaml(options["PodMonitor/starling"]),
        "components/tls/service-port.yaml": replace_patch(tls["Service/starling"], "/spec/ports/0"),
        "components/tls/statefulset.yaml": merge_patch(NODES, base, tls),
        "components/worker-pages/deployment.yaml": merge_patch(WORKERS, workers, pages),
        "components/worker-pages/egress.yaml": pages_egress_patch(pages),
        "components/worker-pages/statefulset.yaml": merge_patch(NODES, workers, pages),
        "components/workers/workers.yaml": to_yaml(workers[WORKERS], workers["PodDisruptionBudget/starling-worker"]),
        "overlays/local/statefulset.yaml": merge_patch(NODES, base, local),
        "overlays/local/volume-claim.yaml": replace_patch(local[NODES], f"{claim}/resources/requests/storage"),
        "overlays/production/service-admin.yaml": to_yaml(production["Service/starling-admin"]),
        "overlays/production/starling.toml": production_config(production),
        "overlays/production/statefulset.yaml": merge_patch(NODES, base, production),
        "overlays/production/volume-claim.yaml": replace_patch(production[NODES], f"{claim}/accessModes/0"),
        "overlays/workers/starling.toml": to_toml(workers.config),
    }


if __name__ == "__main__":
    json.dump(files(), sys.stdout)
