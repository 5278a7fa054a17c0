//! Host name resolution.
//!
//! It does not use the C library's resolver, for which the container image has no NSS configuration. Results are not
//! cached, because a service's addresses change with every pod. A lookup ends within a few seconds.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    pin::Pin,
    time::Duration,
};

use hickory_resolver::{
    Hosts, TokioResolver,
    config::{NameServerConfig, ResolveHosts, ResolverConfig, ResolverOpts},
    lookup_ip::LookupIp,
    net::runtime::TokioRuntimeProvider,
    proto::{
        op::Query,
        rr::{Name, RecordType},
    },
    system_conf::read_system_conf,
};
use tokio::time::{sleep, timeout};

/// The timeout of one query. A lookup needs a query for each search domain.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a name server may be silent before the next one is queried too.
const NEXT_SERVER_AFTER: Duration = Duration::from_secs(1);
/// The time for all queries to a name server that is not the last one.
const SERVER_TIMEOUT: Duration = Duration::from_secs(3);

/// The addresses of a name, which are none if a name server has replied that it has none.
type Reply = io::Result<Vec<IpAddr>>;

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
    let found = from_name_servers(host).await?;
    if found.is_empty() { Err(io::Error::other("DNS has no address for it")) } else { Ok(found) }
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

/// Resolves a HOST:PORT that may list several nodes.
///
/// The hosts file of a container that is named after its service has only that container's address. So if the file
/// lists only this machine, the name servers have `limit` for a list that includes it.
///
/// # Errors
/// The errors of [`resolve`].
pub async fn resolve_seed(name: &str, limit: Duration) -> io::Result<Vec<SocketAddr>> {
    if let Some((host, port)) = host_and_port(name).filter(|(host, _)| *host != "localhost")
        && from_hosts_file(host).is_some_and(|own| !own.is_empty() && own.into_iter().all(is_local))
        && let Ok(Ok(listed)) = timeout(limit, from_name_servers(host)).await
        && listed.iter().copied().any(is_local)
    {
        return Ok(listed.into_iter().map(|ip| SocketAddr::new(ip, port)).collect());
    }
    resolve(name).await
}

/// Whether an address belongs to this machine. It sends no packet.
pub fn is_local(address: IpAddr) -> bool {
    // Binding the address itself would always succeed with `ip_nonlocal_bind`.
    let any: IpAddr = if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let source = || UdpSocket::bind((any, 0)).and_then(|socket| socket.connect((address, 1)).and(socket.local_addr()));
    address.is_loopback() || source().is_ok_and(|source| source.ip() == address)
}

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

async fn from_name_servers(host: &str) -> Reply {
    // The strict syntax has no underscores, which Docker allows in the names of services.
    let name = Name::from_str_relaxed(host).map_err(io::Error::other)?;
    let (config, mut options) = read_system_conf().map_err(io::Error::other)?;
    options.cache_size = 0;
    options.timeout = QUERY_TIMEOUT;
    options.attempts = 1;
    options.use_hosts_file = ResolveHosts::Never;
    Lookup { name, config: &config, options }.query_in_order(config.name_servers()).await
}

/// The lookup of one name.
///
/// Each name server gets a resolver of its own. A resolver with several takes the fastest reply, which may be that of a
/// public server without the private names, or else spends its whole timeout on a silent server.
struct Lookup<'a> {
    name: Name,
    config: &'a ResolverConfig,
    options: ResolverOpts,
}

impl Lookup<'_> {
    /// A later server can deny the name only after the earlier ones have failed.
    fn query_in_order<'a>(
        &'a self,
        servers: &'a [NameServerConfig],
    ) -> Pin<Box<dyn Future<Output = Reply> + Send + 'a>> {
        Box::pin(async move {
            let (first, rest) = servers.split_first().ok_or_else(|| io::Error::other("there is no name server"))?;
            if rest.is_empty() {
                return self.query(first).await;
            }
            let from_rest = async {
                sleep(NEXT_SERVER_AFTER).await;
                self.query_in_order(rest).await.ok().filter(|found| !found.is_empty())
            };
            tokio::select! {
                reply = timeout(SERVER_TIMEOUT, self.query(first)) => match reply {
                    Ok(Ok(found)) => Ok(found),
                    Ok(Err(_)) | Err(_) => self.query_in_order(rest).await,
                },
                Some(found) = from_rest => Ok(found),
            }
        })
    }

    async fn query(&self, server: &NameServerConfig) -> Reply {
        let mut config = self.config.clone();
        config.name_servers = vec![server.clone()];
        let builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
        let resolver = builder.with_options(self.options.clone()).build().map_err(io::Error::other)?;
        match resolver.lookup_ip(self.name.clone()).await {
            Ok(found) => Ok(found.iter().collect()),
            Err(error) if error.is_no_records_found() => Ok(Vec::new()),
            Err(error) => Err(io::Error::other(error)),
        }
    }
}
