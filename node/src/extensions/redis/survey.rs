//! Finds the servers that run beside the workers, from their subscriptions in Redis.
//!
//! Workers have no configured namespaces, so the bridge responds to requests wherever a server with the Redis adapter
//! could send one. It writes python-socketio's format only to the channels that have a server.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::sleep;

use super::{
    Backoff, Bridge,
    connection::{Link, LinkError},
    resp::Part,
};
use crate::logging::log_limit::{excerpt, warn_limited};

const INTERVAL: Duration = Duration::from_millis(250);
/// Listing the channels costs Redis time for each one, so a long list is requested less often.
const INTERVAL_PER_CHANNEL: Duration = Duration::from_millis(1);
const CHANNEL_BYTES_MAX: usize = 1_024;
const CHANNELS_MAX: u16 = 16_384;

/// Runs the surveying connection, if the bridge needs one. Never returns.
pub(super) async fn run(bridge: &Bridge) {
    if !bridge.has_workers() || !bridge.redis.mode.tells() {
        return std::future::pending().await;
    }
    let mut backoff = Backoff::new();
    loop {
        let Err(error) = survey(bridge).await;
        // The other connections report an outage.
        if bridge.context.metrics.bridge_up.get() > 0 {
            warn_limited!(error = %excerpt(&error), "cannot list the servers on Redis; allow PUBSUB, or set bridge.redis.namespaces");
        }
        backoff.pause().await;
    }
}

async fn survey(bridge: &Bridge) -> Result<!, LinkError> {
    let mut link = bridge.connect("surveys", CHANNEL_BYTES_MAX).await?;
    link.allow_lists(CHANNELS_MAX);
    loop {
        let mut with_servers = Vec::new();
        for channel in &bridge.python_channels {
            // The bridge itself subscribes by pattern, which Redis does not count.
            if let [_, Part::Integer(1..)] = link.query(&[b"PUBSUB", b"NUMSUB", channel.as_bytes()]).await?[..] {
                with_servers.push(channel.clone());
            }
        }
        bridge.python_servers.replace(with_servers);
        let mut channels = Vec::new();
        if bridge.redis.namespaces.is_empty() && bridge.context.metrics.bridge_leads.get() > 0 {
            channels = link.query(&[b"PUBSUB", b"CHANNELS", bridge.channels.requests().as_bytes()]).await?;
            bridge.surveyed.send_replace(namespaces_with_servers(bridge, &mut link, &channels).await?);
        }
        sleep(INTERVAL + INTERVAL_PER_CHANNEL * u32::try_from(channels.len()).unwrap_or(0)).await;
    }
}

/// The bridged namespaces whose request channels have a subscriber other than this node.
async fn namespaces_with_servers(
    bridge: &Bridge,
    link: &mut Link,
    channels: &[Part],
) -> Result<BTreeSet<String>, LinkError> {
    let mut namespaces = BTreeSet::new();
    for channels in channels.chunks(usize::from(CHANNELS_MAX / 2)) {
        let names =
            channels.iter().filter_map(|part| if let Part::Bytes(name) = part { Some(&name[..]) } else { None });
        let command: Vec<&[u8]> = [&b"PUBSUB"[..], b"NUMSUB"].into_iter().chain(names).collect();
        for pair in link.query(&command).await?.chunks(2) {
            if let [Part::Bytes(channel), Part::Integer(subscribers)] = pair
                && let Some(namespace) =
                    str::from_utf8(channel).ok().and_then(|it| bridge.channels.request_namespace(it))
                && *subscribers > i64::from(bridge.responds_in(namespace))
                && bridge.has(namespace)
            {
                namespaces.insert(namespace.to_owned());
            }
        }
    }
    Ok(namespaces)
}
