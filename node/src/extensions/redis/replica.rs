//! Redirects the nodes of a cluster from a Redis replica to its primary.
//!
//! A replica passes a `PUBLISH` only to its own subscribers. Nodes on two replicas would each win the bridge's leader
//! election, and both would deliver every message.
//!
//! Invariant: a bridge that publishes never connects to the primary that a replica names. After a failover it waits
//! until its URL leads to a primary.

use std::time::Duration;

use tokio::time::timeout;

use super::{
    PROBE_BYTES_MAX,
    connection::{Link, LinkError},
    resp::Part,
    sentinel,
};
use crate::config::{BridgeMode, NodeConfig, RedisUrl};

/// How long an unresponsive Redis may delay the start.
const START_TIMEOUT: Duration = Duration::from_secs(1);

/// What a replica reports about its primary.
struct Replica {
    /// The primary's URL. `None` if the replica does not reveal it, as when an ACL forbids `ROLE`.
    primary: Option<RedisUrl>,
    /// Whether the primary is known to be unavailable to the replica too, as in a failover.
    is_detached: bool,
}

/// Returns `link`, or a connection to the primary if `link` leads to a replica that this node must not use.
pub(super) async fn leave(
    mut link: Link,
    config: &NodeConfig,
    url: &RedisUrl,
    name: &str,
    limit: usize,
) -> Result<Link, LinkError> {
    if follows_replicas(config)
        && let Some(replica) = Replica::of(&mut link, url).await?
    {
        return replica.follow(config, name, limit).await;
    }
    Ok(link)
}

/// Fails if the Redis URL leads to a replica that is connected to its primary, but this node cannot use that primary.
/// An outage of Redis is not an error.
pub(crate) async fn check_before_start(config: &NodeConfig) -> Result<(), LinkError> {
    let settings = &config.bridge.redis;
    let Some(url) = settings.url.as_ref().filter(|_| follows_replicas(config)) else { return Ok(()) };
    let name = format!("starling-{}-starts", config.cluster.node);
    let role = async { Replica::of(&mut Link::open(settings, url, &name, PROBE_BYTES_MAX).await?, url).await };
    match timeout(START_TIMEOUT, role).await {
        Ok(Ok(Some(replica))) if !replica.is_detached => replica.follow(config, &name, PROBE_BYTES_MAX).await.map(drop),
        Ok(_) | Err(_) => Ok(()),
    }
}

fn follows_replicas(config: &NodeConfig) -> bool {
    config.has_mesh() && config.bridge.redis.mode == BridgeMode::In
}

impl Replica {
    /// Queries a Redis server's role. `None` if the server is a primary, or does not reveal its role.
    async fn of(link: &mut Link, url: &RedisUrl) -> Result<Option<Replica>, LinkError> {
        match link.query_nested(&[b"ROLE"]).await {
            Ok(reply) => Ok(Replica::from_role(&reply, url)),
            // An ACL can forbid `ROLE`, but not `HELLO`.
            Err(LinkError::Refused(_)) => match link.query_nested(&[b"HELLO", b"2"]).await {
                Ok(reply) => {
                    let is_role = |pair: &[Part]| matches!(pair, [Part::Bytes(name), Part::Bytes(role)] if name == "role" && role == "replica");
                    Ok(reply.chunks(2).any(is_role).then_some(Replica { primary: None, is_detached: false }))
                }
                Err(LinkError::Refused(_)) => Ok(None),
                Err(error) => Err(error),
            },
            Err(error) => Err(error),
        }
    }

    fn from_role(reply: &[Part], url: &RedisUrl) -> Option<Replica> {
        let [Part::Bytes(role), Part::Bytes(host), Part::Integer(port), Part::Bytes(state), ..] = reply else {
            return None;
        };
        let primary = sentinel::address(&String::from_utf8_lossy(host), &port.to_string(), url);
        (role == "slave").then_some(Replica { primary, is_detached: state != "connected" })
    }

    async fn follow(self, config: &NodeConfig, name: &str, limit: usize) -> Result<Link, LinkError> {
        let primary =
            self.primary.ok_or_else(|| LinkError::NoPrimary("that does not name its primary (ROLE)".to_owned()))?;
        Link::follow(&config.bridge.redis, &primary, name, limit)
            .await
            .map_err(|why| LinkError::NoPrimary(format!("of {why}")))
    }
}
