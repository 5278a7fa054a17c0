//! The time limits for the application's pages. Those for Socket.IO's small messages are too short for a paused
//! download or for an upload over a mobile network.

use std::{net::IpAddr, time::Duration};

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;

use crate::{config::NodeConfig, net::http_client::streaming::KEEP_ALIVE, platform};

/// The defaults of nginx's `client_header_timeout`, `client_body_timeout` and `send_timeout`.
const PAUSE_MIN: Duration = Duration::from_secs(60);
/// As in Node.js, a connection stays open a little longer than stated, for a request that is on its way.
const KEEP_ALIVE_MARGIN: Duration = Duration::from_secs(1);

/// How long an upload may pause.
pub(super) fn upload_pause(config: &NodeConfig) -> Duration {
    raised(config, "limits.body_timeout", config.limits.body_timeout)
}

/// How long a client's connection may be without a request.
pub(in crate::server) struct IdleLimits {
    /// Until the headers of the first request are complete.
    pub(in crate::server) first: Duration,
    /// From a response until the headers of the next request are complete.
    pub(in crate::server) later: Duration,
    /// What the header `Keep-Alive` states.
    pub(in crate::server) stated: Duration,
}

impl IdleLimits {
    /// `waited` is the time that has already elapsed.
    pub(in crate::server) fn of(config: &NodeConfig, caller: IpAddr, has_pages: bool, waited: Duration) -> IdleLimits {
        let limits = &config.limits;
        let own = if config.is_proxy(caller) {
            // The proxy, not this node, should close an idle connection.
            limits.keep_alive
        } else if has_pages {
            raised(config, "limits.header_timeout", limits.header_timeout)
        } else {
            limits.header_timeout
        };
        let first = own.saturating_sub(waited);
        if !config.has_application() {
            return IdleLimits { first, later: first, stated: first };
        }
        let adopted = config.http_options().keep_alive.filter(|_| !config.is_set_by_operator("limits.keep_alive"));
        let stated = adopted.unwrap_or(limits.keep_alive);
        // hyper has one timer for the idle time and the headers, so a short keep-alive would cut off slow clients.
        IdleLimits { first, later: first.max(stated + KEEP_ALIVE_MARGIN), stated }
    }
}

/// A limit that the operator has set applies as it is.
fn raised(config: &NodeConfig, key: &str, limit: Duration) -> Duration {
    if config.origins.contains_key(key) { limit } else { limit.max(PAUSE_MIN) }
}

/// Lets a client pause a download, and detects one that has vanished from a quiet WebSocket or event stream.
/// `user_timeout` is the socket's present limit. Failures are ignored, as for the other options of a client socket.
pub(in crate::server) fn suit_pages(tcp: &TcpStream, user_timeout: Duration) {
    let _ = platform::set_user_timeout(tcp, user_timeout.max(PAUSE_MIN));
    let _ = SockRef::from(tcp).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEP_ALIVE).with_interval(KEEP_ALIVE));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Sources;

    #[test]
    fn an_upload_may_pause_for_a_minute_unless_the_operator_has_set_a_limit() {
        let pause = |overrides| upload_pause(&NodeConfig::load(&Sources::of_text(None), overrides).unwrap()).as_secs();
        assert_eq!([pause(""), pause("limits.body_timeout = '3s'")], [60, 3]);
    }

    #[cfg(all(target_os = "linux", not(feature = "portable")))]
    #[tokio::test]
    async fn a_download_may_pause_for_a_minute_and_a_quiet_client_is_probed() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        for (before, after) in [(30, 60), (600, 600)] {
            suit_pages(&client, Duration::from_secs(before));
            assert_eq!(SockRef::from(&client).tcp_user_timeout().unwrap(), Some(Duration::from_secs(after)));
        }
        assert!(SockRef::from(&client).keepalive().unwrap());
        assert_eq!(SockRef::from(&client).tcp_keepalive_time().unwrap(), KEEP_ALIVE);
    }
}
