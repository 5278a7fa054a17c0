//! A node's report on the cluster, as `starling status --json` and `GET /api/cluster` return it.

use serde::Deserialize;

/// The part of the output of `starling status --json` that the tests use.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Status {
    pub(crate) cluster: Report,
}

/// One node's view of the cluster.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Report {
    members: Vec<Member>,
    links: Vec<Link>,
    safe_to_lose_one: bool,
    #[serde(default)]
    unsafe_because: Option<String>,
    copies: u8,
}

#[derive(Clone, Debug, Deserialize)]
struct Member {
    node: String,
    state: String,
    connections: Option<u64>,
}

#[derive(Clone, Debug, Deserialize)]
struct Link {
    node: String,
    state: String,
}

impl Report {
    fn alive(&self) -> usize {
        self.members.iter().filter(|member| member.state == "alive").count()
    }

    /// The names of the nodes that are declared down.
    pub(crate) fn down(&self) -> Vec<&str> {
        self.members.iter().filter(|member| member.state == "down").map(|member| member.node.as_str()).collect()
    }

    /// The number of connections of a node; 0 if it is unknown.
    pub(crate) fn connections(&self, node: &str) -> u64 {
        self.members.iter().find(|member| member.node == node).and_then(|member| member.connections).unwrap_or(0)
    }

    /// The number of nodes that store a message before it is delivered.
    pub(crate) fn copies(&self) -> u8 {
        self.copies
    }

    /// The reason why a cluster of `size` nodes is not healthy; `None` if it is healthy.
    pub(crate) fn problem(&self, size: usize) -> Option<String> {
        if self.alive() != size {
            return Some(format!("{} alive", self.alive()));
        }
        let alive = |node: &str| self.members.iter().any(|member| member.node == node && member.state == "alive");
        if let Some(link) = self.links.iter().find(|link| link.state != "up" && alive(&link.node)) {
            return Some(format!("the link to {} is {}", link.node, link.state));
        }
        let could = self.copies >= 2 && size >= 3;
        let why = || self.unsafe_because.clone().unwrap_or_else(|| "not safe to lose a node".to_owned());
        (could && !self.safe_to_lose_one).then(why)
    }
}
