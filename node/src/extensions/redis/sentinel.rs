//! Finds the primary in a Redis Sentinel's reply to `SENTINEL MASTERS`.
//!
//! A Sentinel accepts pings and subscriptions, but carries no message of an application. Every new connection therefore
//! sends that command, which other servers refuse as unknown.

use super::resp::Part;
use crate::{config::RedisUrl, logging::log_limit::excerpt};

/// The most parts of the reply. Each primary takes about forty.
pub(super) const PARTS_MAX: u16 = 16_384;

/// The address of the only primary, with the scheme and the user of the Sentinel's `url`. `reply` is the flattened list
/// of field names and values.
///
/// # Errors
/// Why the Sentinel cannot be followed, phrased to follow the words "a Sentinel that".
pub(super) fn primary(reply: &[Part], url: &RedisUrl) -> Result<RedisUrl, String> {
    let values = |wanted: &str| -> Vec<&str> {
        let fields = reply.chunks(2).filter_map(|pair| match pair {
            [Part::Bytes(name), Part::Bytes(value)] if name == wanted => str::from_utf8(value).ok(),
            _ => None,
        });
        fields.collect()
    };
    match (&values("name")[..], &values("ip")[..], &values("port")[..]) {
        ([], ..) => Err("monitors no primary".to_owned()),
        ([_], [host], [port]) => {
            let port = port.parse().map_err(|_| "reports an invalid port")?;
            let host = if host.contains(':') { format!("[{host}]") } else { (*host).to_owned() };
            Ok(RedisUrl { host, port, ..url.clone() })
        }
        ([_], ..) => Err("reports no address for its primary".to_owned()),
        (names, ..) => Err(format!(
            "monitors several primaries ({}); use an address that follows one of them",
            excerpt(&names.join(", "))
        )),
    }
}
