//! The fields of a pod template.
//!
//! Invariant: as in all of `api`, a field is implemented, listed as having no effect, or rejected.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::Ignored;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct PodSpec {
    pub(crate) containers: Vec<Container>,
    #[serde(default)]
    pub(crate) volumes: Vec<Volume>,
    #[serde(default = "thirty")]
    pub(crate) termination_grace_period_seconds: u64,
    #[serde(default = "yes")]
    pub(crate) enable_service_links: bool,
    #[serde(default)]
    pub(crate) security_context: PodSecurity,
    #[serde(rename = "automountServiceAccountToken")]
    _token: Ignored,
    #[serde(rename = "topologySpreadConstraints")]
    _spread: Ignored,
    #[serde(rename = "affinity")]
    _affinity: Ignored,
    #[serde(rename = "nodeSelector")]
    _node: Ignored,
    #[serde(rename = "tolerations")]
    _tolerations: Ignored,
    #[serde(rename = "priorityClassName")]
    _priority: Ignored,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct PodSecurity {
    pub(crate) run_as_user: Option<u32>,
    pub(crate) run_as_group: Option<u32>,
    pub(crate) fs_group: Option<u32>,
    #[serde(default)]
    pub(crate) run_as_non_root: bool,
    #[serde(rename = "fsGroupChangePolicy")]
    _change: Ignored,
    #[serde(rename = "seccompProfile")]
    _seccomp: Ignored,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Container {
    #[serde(rename = "name")]
    _name: IgnoredAny,
    pub(crate) image: String,
    pub(crate) command: Option<Vec<String>>,
    pub(crate) args: Option<Vec<String>>,
    #[serde(default)]
    pub(crate) env: Vec<Variable>,
    #[serde(default)]
    pub(crate) ports: Vec<ContainerPort>,
    pub(crate) startup_probe: Option<Probe>,
    pub(crate) readiness_probe: Option<Probe>,
    pub(crate) liveness_probe: Option<Probe>,
    #[serde(default)]
    pub(crate) lifecycle: Lifecycle,
    #[serde(default)]
    pub(crate) resources: Resources,
    #[serde(default)]
    pub(crate) volume_mounts: Vec<Mount>,
    #[serde(default)]
    pub(crate) security_context: ContainerSecurity,
    #[serde(rename = "imagePullPolicy")]
    _pull: Ignored,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Variable {
    pub(crate) name: String,
    pub(crate) value: Option<String>,
    pub(crate) value_from: Option<ValueFrom>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct ValueFrom {
    pub(crate) field_ref: FieldRef,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct FieldRef {
    pub(crate) field_path: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ContainerPort {
    pub(crate) name: Option<String>,
    pub(crate) container_port: u16,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Probe {
    pub(crate) http_get: HttpGet,
    #[serde(default)]
    pub(crate) initial_delay_seconds: u64,
    #[serde(default = "ten")]
    pub(crate) period_seconds: u64,
    #[serde(default = "one")]
    pub(crate) timeout_seconds: u64,
    #[serde(default = "three")]
    pub(crate) failure_threshold: u32,
    #[serde(default = "once")]
    pub(crate) success_threshold: u32,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct HttpGet {
    pub(crate) path: String,
    pub(crate) port: Port,
}

/// A port by number or by the container's name for it.
#[derive(Clone, Debug, Deserialize)]
#[serde(untagged)]
pub(crate) enum Port {
    Number(u16),
    Name(String),
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Lifecycle {
    pub(crate) pre_stop: Option<PreStop>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PreStop {
    pub(crate) sleep: Sleep,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Sleep {
    pub(crate) seconds: u64,
}

#[derive(Debug, Default, Deserialize)]
pub(crate) struct Resources {
    #[serde(default)]
    pub(crate) limits: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Mount {
    pub(crate) name: String,
    pub(crate) mount_path: String,
    #[serde(default)]
    pub(crate) read_only: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct ContainerSecurity {
    #[serde(default)]
    pub(crate) read_only_root_filesystem: bool,
    #[serde(rename = "allowPrivilegeEscalation")]
    _escalation: Ignored,
    #[serde(rename = "capabilities")]
    _capabilities: Ignored,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Volume {
    pub(crate) name: String,
    pub(crate) config_map: Option<ConfigMapSource>,
    pub(crate) secret: Option<SecretSource>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ConfigMapSource {
    pub(crate) name: String,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct SecretSource {
    pub(crate) secret_name: String,
    #[serde(default = "readable")]
    pub(crate) default_mode: u32,
}

fn yes() -> bool {
    true
}

fn one() -> u64 {
    1
}

fn once() -> u32 {
    1
}

fn three() -> u32 {
    3
}

fn ten() -> u64 {
    10
}

fn thirty() -> u64 {
    30
}

fn readable() -> u32 {
    0o644
}
