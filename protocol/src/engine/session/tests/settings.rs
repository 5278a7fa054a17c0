//! Session settings with the timeouts of the conformance suites. The unit tests, the golden tests and the fuzzer all
//! include this file; each must have `SessionConfig` in scope in the parent module.

use std::time::Duration;

use super::SessionConfig;

pub(crate) fn config() -> SessionConfig {
    SessionConfig {
        ping_interval: Duration::from_millis(300),
        ping_timeout: Duration::from_millis(200),
        upgrade_timeout: Duration::from_secs(10),
        max_payload: 1000,
        packets_per_payload: 8,
        websocket_upgrade: true,
        polling_close_wait: Duration::from_secs(30),
    }
}
