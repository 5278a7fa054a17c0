//! The parsed and validated objects of one `kubectl kustomize` output.
//!
//! Invariants: anything that localset cannot run as Kubernetes would is rejected by name; the revision's name is a
//! function of the pod template alone.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::rc::Rc;

use anyhow::{Context as _, Result, bail};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::api::{Autoscaler, Budget, Container, PodSpec, Port, Service, StatefulSet};

/// Kinds that localset accepts but ignores, because they need a real cluster.
const NOT_RUN: [&str; 4] = ["NetworkPolicy", "PodMonitor", "PrometheusRule", "Namespace"];

/// The objects that describe one workload.
#[derive(Clone, Debug)]
pub(crate) struct Objects {
    pub(crate) set: StatefulSet,
    /// The revision from which new pods are created.
    pub(crate) revision: Rc<Revision>,
    pub(crate) services: Vec<Service>,
    /// Files of each ConfigMap, by its name.
    pub(crate) config_maps: BTreeMap<String, BTreeMap<String, String>>,
    pub(crate) budget: Option<Budget>,
    pub(crate) autoscaler: Option<Autoscaler>,
    /// The rendered objects that localset ignores, each as `KIND NAME`.
    pub(crate) not_run: Vec<String>,
    rendered: Vec<Value>,
}

/// A version of the pod template. Different templates have different names.
#[derive(Debug)]
pub(crate) struct Revision {
    pub(crate) name: String,
    pub(crate) pod: PodSpec,
}

impl Revision {
    /// The pods' only container.
    pub(crate) fn container(&self) -> &Container {
        // Indexing cannot panic: `Objects::of` rejects a pod template without a container.
        &self.pod.containers[0]
    }

    /// Resolves a container port, given by name or number, to its number.
    pub(crate) fn port(&self, port: &Port) -> Option<u16> {
        match port {
            Port::Number(number) => Some(*number),
            Port::Name(name) => {
                let ports = &self.container().ports;
                ports.iter().find(|port| port.name.as_ref() == Some(name)).map(|port| port.container_port)
            }
        }
    }
}

impl Objects {
    /// Parses a JSON list of objects.
    ///
    /// # Errors
    /// An object or field is not supported. The error names it.
    pub(crate) fn read(json: &str) -> Result<Objects> {
        Objects::of(serde_json::from_str(json).context("the rendered objects are not a JSON list")?)
    }

    fn of(rendered: Vec<Value>) -> Result<Objects> {
        let set = rendered.iter().find(|object| object["kind"] == "StatefulSet").context("there is no StatefulSet")?;
        let revision = revision(set)?;
        let of = |kind: &str| rendered.iter().filter(move |object| object["kind"] == kind).collect::<Vec<_>>();
        let mut config_maps = BTreeMap::new();
        for map in of("ConfigMap") {
            let files = map["data"].as_object().into_iter().flatten();
            let files = files.map(|(name, text)| (name.clone(), text.as_str().unwrap_or_default().to_owned()));
            config_maps.insert(name(map), files.collect());
        }
        let objects = Objects {
            set: parse(set)?,
            revision: Rc::new(revision),
            services: of("Service").into_iter().map(parse).collect::<Result<_>>()?,
            config_maps,
            budget: of("PodDisruptionBudget").first().map(|budget| parse(budget)).transpose()?,
            autoscaler: of("HorizontalPodAutoscaler").first().map(|scaler| parse(scaler)).transpose()?,
            not_run: NOT_RUN.iter().flat_map(|kind| of(kind)).map(kind_and_name).collect(),
            rendered: Vec::new(),
        };
        let known = ["StatefulSet", "ConfigMap", "Service", "PodDisruptionBudget", "HorizontalPodAutoscaler"];
        let known = |object: &&Value| known.iter().chain(&NOT_RUN).any(|kind| object["kind"] == **kind);
        if let Some(other) = rendered.iter().find(|object| !known(object)) {
            bail!("localset does not know how to run `{}`", kind_and_name(other));
        }
        Ok(Objects { rendered, ..objects })
    }

    /// A copy with another image, like `kubectl set image`, or else with a new restart annotation, like `kubectl
    /// rollout restart`.
    ///
    /// # Errors
    /// See [`Objects::read`].
    pub(crate) fn rolled(&self, image: Option<&str>, restart: u64) -> Result<Objects> {
        let mut rendered = self.rendered.clone();
        let set =
            rendered.iter_mut().find(|object| object["kind"] == "StatefulSet").context("there is no StatefulSet")?;
        let template = &mut set["spec"]["template"];
        match image {
            Some(image) => template["spec"]["containers"][0]["image"] = image.into(),
            None => template["metadata"]["annotations"]["kubectl.kubernetes.io/restartedAt"] = restart.into(),
        }
        Objects::of(rendered)
    }

    /// A copy with edited ConfigMap files, like `kubectl edit`. The ConfigMaps keep their names, so no pod is replaced.
    ///
    /// # Errors
    /// See [`Objects::read`].
    pub(crate) fn edited(&self, edit: impl Fn(&str) -> String) -> Result<Objects> {
        let mut rendered = self.rendered.clone();
        for map in rendered.iter_mut().filter(|object| object["kind"] == "ConfigMap") {
            for text in map["data"].as_object_mut().into_iter().flat_map(|files| files.values_mut()) {
                *text = edit(text.as_str().unwrap_or_default()).into();
            }
        }
        Objects::of(rendered)
    }
}

fn revision(set: &Value) -> Result<Revision> {
    let template = &set["spec"]["template"];
    let mut hasher = DefaultHasher::new();
    template.to_string().hash(&mut hasher);
    let pod: PodSpec = serde_json::from_value(template["spec"].clone()).context("the pods' template")?;
    let [container] = pod.containers.as_slice() else { bail!("localset runs pods of exactly one container") };
    if !container.security_context.read_only_root_filesystem {
        bail!("localset runs only containers with `readOnlyRootFilesystem: true`");
    }
    if pod.enable_service_links {
        bail!("localset sets no variables for services: set `enableServiceLinks: false`");
    }
    Ok(Revision { name: format!("{:08x}", hasher.finish() >> 32), pod })
}

fn parse<T: DeserializeOwned>(object: &Value) -> Result<T> {
    serde_json::from_value(object.clone()).with_context(|| kind_and_name(object))
}

fn name(object: &Value) -> String {
    object["metadata"]["name"].as_str().unwrap_or_default().to_owned()
}

fn kind_and_name(object: &Value) -> String {
    format!("{} {}", object["kind"].as_str().unwrap_or("(no kind)"), name(object))
}

/// The bytes of a quantity such as `384Mi`; `None` if it is malformed.
pub(crate) fn bytes(quantity: &str) -> Option<u64> {
    let digits = quantity.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let factor: u64 = match &quantity[digits.len()..] {
        "" => 1,
        "k" => 1_000,
        "M" => 1_000_000,
        "G" => 1_000_000_000,
        "Ki" => 1 << 10,
        "Mi" => 1 << 20,
        "Gi" => 1 << 30,
        _ => return None,
    };
    digits.parse::<u64>().ok()?.checked_mul(factor)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use serde_json::json;

    /// The smallest workload that localset accepts.
    pub(crate) fn rendered() -> Vec<Value> {
        let probe = json!({"httpGet": {"path": "/readyz", "port": "admin"}});
        let container = json!({
            "name": "starling", "image": "starling:1", "args": ["serve", "$(POD_IP)"],
            "ports": [{"name": "http", "containerPort": 3000}, {"name": "admin", "containerPort": 3001}],
            "env": [
                {"name": "POD_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
                {"name": "AT", "value": "$(POD_IP):3002 $(NOT_YET) $$(POD_IP)"},
            ],
            "readinessProbe": probe, "securityContext": {"readOnlyRootFilesystem": true},
            "volumeMounts": [{"name": "data", "mountPath": "/data"}, {"name": "key", "mountPath": "/etc/key"}],
        });
        let key = json!({"name": "key", "secret": {"secretName": "cluster"}});
        let pod = json!({"enableServiceLinks": false, "containers": [container], "volumes": [key]});
        vec![
            json!({"kind": "StatefulSet", "metadata": {"name": "starling"}, "spec": {
                "replicas": 3, "serviceName": "peers", "selector": {}, "template": {"metadata": {}, "spec": pod},
                "volumeClaimTemplates": [{"metadata": {"name": "data"}}],
            }}),
            json!({"kind": "Service", "metadata": {"name": "peers"}, "spec": {
                "clusterIP": "None", "publishNotReadyAddresses": true}}),
            json!({"kind": "Service", "metadata": {"name": "starling"}, "spec": {
                "ports": [{"port": 80, "targetPort": "http"}]}}),
            json!({"kind": "NetworkPolicy", "metadata": {"name": "starling"}}),
        ]
    }

    /// The parsed form of `rendered`.
    pub(crate) fn objects() -> Objects {
        Objects::of(rendered()).unwrap()
    }

    #[test]
    fn ignored_objects_are_listed_and_unknown_ones_are_refused() {
        assert_eq!(objects().not_run, ["NetworkPolicy starling"]);
        let mut more = rendered();
        more.push(json!({"kind": "Deployment", "metadata": {"name": "x"}}));
        assert!(Objects::of(more).unwrap_err().to_string().contains("Deployment x"));
        let mut field = rendered();
        field[0]["spec"]["template"]["spec"]["hostNetwork"] = json!(true);
        assert!(format!("{:#}", Objects::of(field).unwrap_err()).contains("hostNetwork"));
    }

    #[test]
    fn a_revision_changes_with_the_template_and_with_nothing_else() {
        let first = objects();
        let mut scaled = rendered();
        scaled[0]["spec"]["replicas"] = json!(5);
        assert_eq!(Objects::of(scaled).unwrap().revision.name, first.revision.name);
        let other = first.rolled(Some("starling:2"), 0).unwrap();
        assert_ne!(other.revision.name, first.revision.name);
        assert_eq!(other.revision.container().image, "starling:2");
        assert_ne!(first.rolled(None, 1).unwrap().revision.name, first.rolled(None, 2).unwrap().revision.name);
    }

    #[test]
    fn quantities_are_bytes() {
        assert_eq!(bytes("384Mi"), Some(384 << 20));
        assert_eq!(bytes("12000"), Some(12_000));
        assert_eq!(bytes("2G"), Some(2_000_000_000));
        assert_eq!(bytes("much"), None);
    }
}
