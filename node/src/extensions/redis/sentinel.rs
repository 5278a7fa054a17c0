//! Finds the primary in a Redis Sentinel's replies.
//!
//! A Sentinel accepts pings and subscriptions, but carries no message of an application. Every new connection therefore
//! sends `SENTINEL MASTERS`, which other servers refuse as unknown.

use super::resp::Part;
use crate::{config::RedisUrl, logging::log_limit::excerpt};

/// The most parts of the reply. Each primary takes about forty.
pub(super) const PARTS_MAX: u16 = 16_384;

/// The name and the address of the only primary, with the scheme and the user of the Sentinel's `url`. `reply` is the
/// flattened list of field names and values.
///
/// # Errors
/// Why the Sentinel cannot be followed, phrased to follow the words "a Sentinel that".
pub(super) fn primary<'a>(reply: &'a [Part], url: &RedisUrl) -> Result<(&'a str, RedisUrl), String> {
    let values = |wanted: &str| -> Vec<&'a str> {
        let fields = reply.chunks(2).filter_map(|pair| match pair {
            [Part::Bytes(name), Part::Bytes(value)] if name == wanted => str::from_utf8(value).ok(),
            _ => None,
        });
        fields.collect()
    };
    match (&values("name")[..], &values("ip")[..], &values("port")[..]) {
        ([], ..) => Err("monitors no primary".to_owned()),
        ([name], [host], [port]) => Ok((name, address(host, port, url).ok_or("reports an invalid port")?)),
        ([_], ..) => Err("reports no address for its primary".to_owned()),
        (names, ..) => Err(format!(
            "monitors several primaries ({}); use an address that follows one of them",
            excerpt(&names.join(", "))
        )),
    }
}

/// The address in a reply to `SENTINEL GET-MASTER-ADDR-BY-NAME`. In a failover this is the promoted replica at once,
/// while `SENTINEL MASTERS` lists the old primary until all other replicas have synchronized.
pub(super) fn current_address(reply: &[Part], url: &RedisUrl) -> Option<RedisUrl> {
    let [Part::Bytes(host), Part::Bytes(port)] = reply else { return None };
    address(str::from_utf8(host).ok()?, str::from_utf8(port).ok()?, url)
}

pub(super) fn address(host: &str, port: &str, url: &RedisUrl) -> Option<RedisUrl> {
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    Some(RedisUrl { host, port: port.parse().ok()?, ..url.clone() })
}
