//! Host name resolution.
//!
//! It does not use the C library's resolver, for which the container image has no NSS configuration. Results are not
//! cached, because a service's addresses change with every pod. A lookup ends within a few seconds.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use hickory_resolver::{
    Hosts, TokioResolver,
    config::ResolverConfig,
    lookup_ip::LookupIp,
    net::runtime::TokioRuntimeProvider,
    proto::{
        op::Query,
        rr::{Name, RecordType},
    },
};

/// The timeout per name server; each server is queried once.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Resolves `host` with the system's hosts file and name servers. An IP address resolves to itself.
///
/// # Errors
/// The host has no address, or no name server responded. A retry may succeed.
pub async fn lookup(host: &str) -> io::Result<Vec<IpAddr>> {
    if let Ok(address) = host.trim_matches(['[', ']']).parse() {
        return Ok(vec![address]);
    }
    if host == "localhost" {
        return Ok(vec![IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)]);
    }
    if let Some(addresses) = from_hosts_file(host).filter(|addresses| !addresses.is_empty()) {
        return Ok(addresses);
    }
    let found = resolver()?.lookup_ip(host).await.map_err(|error| {
        if error.is_no_records_found() {
            io::Error::other("DNS has no address for it")
        } else {
            io::Error::other(error)
        }
    })?;
    Ok(found.iter().collect())
}

/// Resolves `name`, given as HOST:PORT, to socket addresses.
///
/// # Errors
/// `InvalidInput` if `name` is not HOST:PORT; otherwise the errors of [`lookup`].
pub async fn resolve(name: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = name.parse() {
        return Ok(vec![address]);
    }
    let parts = host_and_port(name);
    let (host, port) =
        parts.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "the address is not HOST:PORT"))?;
    Ok(lookup(host).await?.into_iter().map(|ip| SocketAddr::new(ip, port)).collect())
}

/// The resolver would also query the name servers, for the other IP version and for the search domains. That takes
/// seconds on a machine that reaches none.
fn from_hosts_file(host: &str) -> Option<Vec<IpAddr>> {
    let (hosts, name) = (Hosts::from_system().ok()?, Name::from_str_relaxed(host).ok()?);
    let find = |kind| hosts.lookup_static_host(&Query::query(name.clone(), kind)).map(LookupIp::from);
    Some([RecordType::AAAA, RecordType::A].map(find).iter().flatten().flat_map(LookupIp::iter).collect())
}

fn host_and_port(name: &str) -> Option<(&str, u16)> {
    let (host, port) = name.rsplit_once(':')?;
    let port = port.parse().ok()?;
    (!host.is_empty() && !host.contains(':')).then_some((host, port))
}

/// A resolver with the current system configuration. If that is unusable, the resolver reads only the hosts file.
fn resolver() -> io::Result<TokioResolver> {
    let mut builder = TokioResolver::builder_tokio().unwrap_or_else(|_| {
        TokioResolver::builder_with_config(
            ResolverConfig::from_parts(None, Vec::new(), Vec::new()),
            TokioRuntimeProvider::default(),
        )
    });
    let options = builder.options_mut();
    options.cache_size = 0;
    options.timeout = QUERY_TIMEOUT;
    options.attempts = 1;
    builder.build().map_err(io::Error::other)
}
