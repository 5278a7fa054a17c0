//! Computes the DNS records and routing rules of the services.
//!
//! Invariants: these are pure functions of the services and the pods; a terminating pod is in no service; an unready
//! pod is only in services with `publishNotReadyAddresses`.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use crate::api::{Protocol, Service};
use crate::network::service_address;
use crate::objects::{Objects, Revision};
use crate::plan::NAMESPACE;

/// Addresses by fully qualified name, without the trailing dot.
pub(crate) type Names = BTreeMap<String, Vec<Ipv4Addr>>;

/// A pod as services see it.
#[derive(Clone, Debug)]
pub(crate) struct Endpoint {
    pub(crate) name: String,
    pub(crate) address: Ipv4Addr,
    pub(crate) ready: bool,
    pub(crate) terminating: bool,
}

impl Service {
    fn is_headless(&self) -> bool {
        self.spec.cluster_ip.as_deref() == Some("None")
    }

    fn addresses(&self, pods: &[Endpoint]) -> Vec<Ipv4Addr> {
        let taken = pods.iter().filter(|pod| !pod.terminating && (pod.ready || self.spec.publish_not_ready_addresses));
        taken.map(|pod| pod.address).collect()
    }
}

/// The address and port to which clients connect: those of the service named like the StatefulSet.
pub(crate) fn front(objects: &Objects) -> Option<(Ipv4Addr, u16)> {
    let mut services = objects.services.iter().enumerate();
    let (index, service) = services.find(|(_, service)| service.metadata.name == objects.set.metadata.name)?;
    Some((service_address(index), service.spec.ports.first()?.port))
}

/// The full name of a service.
pub(crate) fn full_name(service: &str) -> String {
    format!("{service}.{NAMESPACE}.svc.cluster.local")
}

/// The cluster's DNS records.
///
/// Each pod also has a name below that of the `governing` service.
pub(crate) fn names(services: &[Service], governing: &str, pods: &[Endpoint]) -> Names {
    let mut names = Names::new();
    for (index, service) in services.iter().enumerate() {
        let name = full_name(&service.metadata.name);
        if !service.is_headless() {
            names.insert(name, vec![service_address(index)]);
            continue;
        }
        let addresses = service.addresses(pods);
        let named = service.metadata.name == governing;
        for pod in pods.iter().filter(|pod| named && addresses.contains(&pod.address)) {
            names.insert(format!("{}.{name}", pod.name), vec![pod.address]);
        }
        names.insert(name, addresses);
    }
    names
}

/// The nftables rules that route each service address to a random one of its pods, as kube-proxy does.
pub(crate) fn rules(services: &[Service], pods: &[Endpoint], revision: &Revision) -> String {
    let mut picks = String::new();
    for (index, service) in services.iter().enumerate().filter(|(_, service)| !service.is_headless()) {
        let (address, pods) = (service_address(index), service.addresses(pods));
        for port in &service.spec.ports {
            let protocol = if port.protocol == Protocol::Udp { "udp" } else { "tcp" };
            let target = port.target_port.as_ref().and_then(|target| revision.port(target)).unwrap_or(port.port);
            picks += &format!("ip daddr {address} {protocol} dport {} ", port.port);
            picks += &match pods.as_slice() {
                [] => "reject\n".to_owned(),
                [only] => format!("dnat to {only}:{target}\n"),
                many => {
                    let map: Vec<String> = many.iter().enumerate().map(|(n, pod)| format!("{n} : {pod}")).collect();
                    format!("dnat to numgen random mod {} map {{ {} }} : {target}\n", many.len(), map.join(", "))
                }
            };
        }
    }
    // A NAT chain cannot reject packets, so the rules of services without pods go into a filter chain.
    let (refusals, picks): (Vec<&str>, Vec<&str>) = picks.lines().partition(|rule| rule.ends_with("reject"));
    let chain = |name: &str, kind: &str, rules: &str| format!("chain {name} {{\ntype {kind};\n{rules}\n}}\n");
    let (refusals, picks) = (refusals.join("\n"), picks.join("\n"));
    [
        "table ip services {}\nflush table ip services\ntable ip services {\n",
        &chain("local", "nat hook output priority -100", &picks),
        &chain("pods", "nat hook prerouting priority -100", &picks),
        &chain("back", "nat hook postrouting priority 100", "ct status dnat masquerade"),
        &chain("none", "filter hook output priority 0", &refusals),
        "}\n",
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::tests::objects;

    fn pods() -> Vec<Endpoint> {
        let pod = |number: u8, ready, terminating| Endpoint {
            name: format!("starling-{number}"),
            address: Ipv4Addr::new(10, 0, 0, number),
            ready,
            terminating,
        };
        vec![pod(0, true, false), pod(1, false, false), pod(2, true, true), pod(3, true, false)]
    }

    #[test]
    fn peers_find_pods_that_are_not_ready_and_clients_only_those_that_are() {
        let objects = objects();
        let names = names(&objects.services, "peers", &pods());
        let addresses = |numbers: &[u8]| numbers.iter().map(|n| Ipv4Addr::new(10, 0, 0, *n)).collect::<Vec<_>>();
        assert_eq!(names["peers.default.svc.cluster.local"], addresses(&[0, 1, 3]));
        assert_eq!(names["starling-1.peers.default.svc.cluster.local"], addresses(&[1]));
        assert!(!names.contains_key("starling-2.peers.default.svc.cluster.local"));
        assert_eq!(names["starling.default.svc.cluster.local"], [service_address(1)]);
        let rules = rules(&objects.services, &pods(), &objects.revision);
        assert!(
            rules.contains(
                "10.78.0.2 tcp dport 80 dnat to numgen random mod 2 map { 0 : 10.0.0.0, 1 : 10.0.0.3 } : 3000"
            )
        );
    }

    #[test]
    fn a_service_without_pods_refuses() {
        let objects = objects();
        let rules = rules(&objects.services, &pods()[1..2], &objects.revision);
        assert!(rules.contains("10.78.0.2 tcp dport 80 reject") && !rules.contains("dnat to"));
    }
}
