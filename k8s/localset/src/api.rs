//! The fields of the Kubernetes objects that localset runs. The Kubernetes API reference defines their meaning.
//!
//! Invariants: every workload field is either implemented or listed as having no effect on one machine (`Ignored`); any
//! other field is rejected, so that nothing in a manifest is silently skipped. Defaults are those of the API.

mod pod;

use serde::Deserialize;
use serde::de::IgnoredAny;

pub(crate) use pod::{Container, PodSpec, Port, Probe};

/// A field that has no effect in localset.
type Ignored = Option<IgnoredAny>;

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StatefulSet {
    pub(crate) metadata: Metadata,
    pub(crate) spec: SetSpec,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Metadata {
    pub(crate) name: String,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct SetSpec {
    pub(crate) replicas: Option<u32>,
    pub(crate) service_name: String,
    #[serde(default)]
    pub(crate) pod_management_policy: Management,
    #[serde(default)]
    pub(crate) min_ready_seconds: u64,
    #[serde(default)]
    pub(crate) update_strategy: UpdateStrategy,
    #[serde(default)]
    pub(crate) persistent_volume_claim_retention_policy: Retention,
    #[serde(default)]
    pub(crate) volume_claim_templates: Vec<Claim>,
    /// The pod template is parsed separately, into a `Revision`.
    #[serde(rename = "template")]
    _template: IgnoredAny,
    #[serde(rename = "selector")]
    _selector: IgnoredAny,
    #[serde(rename = "revisionHistoryLimit")]
    _history: Ignored,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub(crate) enum Management {
    #[default]
    OrderedReady,
    Parallel,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct UpdateStrategy {
    #[serde(default, rename = "type")]
    pub(crate) kind: Update,
    #[serde(default)]
    pub(crate) rolling_update: RollingUpdate,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub(crate) enum Update {
    #[default]
    RollingUpdate,
    OnDelete,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RollingUpdate {
    #[serde(default)]
    pub(crate) partition: u32,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Retention {
    #[serde(default)]
    pub(crate) when_deleted: Keep,
    #[serde(default)]
    pub(crate) when_scaled: Keep,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub(crate) enum Keep {
    #[default]
    Retain,
    Delete,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Claim {
    pub(crate) metadata: Metadata,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Service {
    pub(crate) metadata: Metadata,
    pub(crate) spec: ServiceSpec,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ServiceSpec {
    #[serde(rename = "clusterIP")]
    pub(crate) cluster_ip: Option<String>,
    #[serde(default)]
    pub(crate) publish_not_ready_addresses: bool,
    #[serde(default)]
    pub(crate) ports: Vec<ServicePort>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ServicePort {
    pub(crate) port: u16,
    pub(crate) target_port: Option<Port>,
    #[serde(default)]
    pub(crate) protocol: Protocol,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Protocol {
    #[default]
    Tcp,
    Udp,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Budget {
    pub(crate) spec: BudgetSpec,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BudgetSpec {
    pub(crate) max_unavailable: u32,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Autoscaler {
    pub(crate) spec: AutoscalerSpec,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct AutoscalerSpec {
    #[serde(rename = "scaleTargetRef")]
    _target: IgnoredAny,
    #[serde(default = "once")]
    pub(crate) min_replicas: u32,
    pub(crate) max_replicas: u32,
    pub(crate) metrics: Vec<Metric>,
    #[serde(default)]
    pub(crate) behavior: Behavior,
}

/// An autoscaler metric. Only `Pods` metrics with an average target are supported.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Metric {
    #[serde(rename = "type")]
    _type: IgnoredAny,
    pub(crate) pods: PodsMetric,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct PodsMetric {
    pub(crate) metric: Metadata,
    pub(crate) target: Target,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Target {
    pub(crate) average_value: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Behavior {
    pub(crate) scale_up: Option<Rules>,
    pub(crate) scale_down: Option<Rules>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Rules {
    pub(crate) stabilization_window_seconds: Option<u64>,
    #[serde(default)]
    pub(crate) policies: Vec<Policy>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Policy {
    #[serde(rename = "type")]
    pub(crate) kind: PolicyKind,
    pub(crate) value: u32,
    pub(crate) period_seconds: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(crate) enum PolicyKind {
    Pods,
    Percent,
}

fn once() -> u32 {
    1
}
