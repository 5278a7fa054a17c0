//! Rules that make the pods one cluster: seeds, the expected size, addresses, and separate machines.

use super::{Set, array, config, name};
use crate::kube::{pod, selects};
use serde_json::Value;

/// The value that the first pod's node uses for a key. A variable overrides the file.
fn setting(set: &Set<'_>, section: &str, key: &str) -> Option<String> {
    let variable = format!("STARLING_{section}__{key}").to_uppercase();
    let environment = pod::environment(set.workloads().next()?, "10.0.0.1");
    environment.into_iter().find(|(name, _)| *name == variable).map(|(_, value)| value).or_else(|| {
        let file: toml::Table = config(set.objects)?.parse().ok()?;
        let value = file.get(section)?.get(key)?;
        value.as_str().map(str::to_owned).or_else(|| value.as_integer().map(|number| number.to_string()))
    })
}

pub(super) fn seeds(set: &Set<'_>) -> Vec<String> {
    let seeds = setting(set, "cluster", "seeds").unwrap_or_default();
    let mut ports = set.of("Service").flat_map(|service| {
        array(&service["spec"]["ports"]).iter().map(move |port| format!("{}:{}", name(service), port["port"]))
    });
    if ports.any(|port| port == seeds) { Vec::new() } else { vec![format!("`{seeds}` is no port of a service")] }
}

pub(super) fn expected_nodes(set: &Set<'_>) -> Vec<String> {
    let wanted = super::pods::replicas(set).into_iter().fold(3, u64::min).to_string();
    let found = setting(set, "cluster", "expected_nodes").unwrap_or_else(|| "unset".to_owned());
    if found == wanted { Vec::new() } else { vec![format!("cluster.expected_nodes is {found}, not {wanted}")] }
}

pub(super) fn dual_stack(set: &Set<'_>) -> Vec<String> {
    let keys = [("server", "listen"), ("server", "admin_listen"), ("cluster", "mesh_listen")].into_iter();
    let single = keys.filter(|(section, key)| !setting(set, section, key).is_some_and(|at| at.starts_with("[::]:")));
    single.map(|(section, key)| format!("{section}.{key} is not on [::]")).collect()
}

/// Checks that installations that require tokens, which are meant for production, keep their pods apart.
pub(super) fn separate_machines(set: &Set<'_>) -> Vec<String> {
    let production = config(set.objects).is_some_and(|config| config.contains("jwt"));
    let together = |workload: &&Value| {
        let template = &workload["spec"]["template"];
        let terms = &template["spec"]["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
        !array(terms).iter().any(|term| {
            term["topologyKey"] == "kubernetes.io/hostname"
                && selects(&term["labelSelector"]["matchLabels"], &template["metadata"]["labels"])
        })
    };
    let found = set.workloads().filter(|_| production).filter(together);
    found.map(|workload| format!("the pods of `{}` may share a machine", name(workload))).collect()
}
