//! The time limits for the application's pages. Those for Socket.IO's small messages are too short for a paused
//! download or for an upload over a mobile network.

use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;

use crate::{config::NodeConfig, net::http_client::streaming::KEEP_ALIVE, platform};

/// The defaults of nginx's `client_header_timeout`, `client_body_timeout` and `send_timeout`.
const PAUSE_MIN: Duration = Duration::from_secs(60);

/// How long an upload may pause.
pub(super) fn upload_pause(config: &NodeConfig) -> Duration {
    raised(config, "limits.body_timeout", config.limits.body_timeout)
}

/// How long a client may take to send the headers of its next request.
pub(in crate::server) fn header_timeout(config: &NodeConfig) -> Duration {
    raised(config, "limits.header_timeout", config.limits.header_timeout)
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
