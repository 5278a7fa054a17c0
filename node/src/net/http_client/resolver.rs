//! Resolves the HTTP client's host names without the C library (`mesh::dns`), optionally with a cache.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, Instant},
    vec,
};

use futures_util::future::BoxFuture;
use hyper_util::client::legacy::connect::dns::Name;
use tokio::sync::Mutex;
use tower_service::Service;

use crate::runtime::clock;

/// How long an answer is used. It is short, because a restarted container can have another address.
const CACHE_TIME: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, Default)]
pub(super) struct Resolver(Option<Arc<Cache>>);

impl Resolver {
    pub(super) fn caching() -> Resolver {
        Resolver(Some(Arc::default()))
    }
}

impl Service<Name> for Resolver {
    type Response = vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let cache = self.0.clone();
        Box::pin(async move {
            let lookup = mesh::dns::lookup(name.as_str());
            let addresses = match cache {
                Some(cache) => cache.get(name.as_str(), clock::now, lookup).await?,
                None => lookup.await?,
            };
            // hyper replaces port 0 with the URL's port.
            let addresses: Vec<_> = addresses.into_iter().map(|address| SocketAddr::new(address, 0)).collect();
            Ok(addresses.into_iter())
        })
    }
}

/// The last answer. Callers wait for a running lookup instead of starting their own, and share its failure too.
#[derive(Debug, Default)]
struct Cache(Mutex<Option<Answer>>);

#[derive(Debug)]
struct Answer {
    name: String,
    addresses: Result<Vec<IpAddr>, String>,
    expires: Instant,
}

impl Cache {
    async fn get(
        &self,
        name: &str,
        now: impl Fn() -> Instant,
        lookup: impl Future<Output = io::Result<Vec<IpAddr>>>,
    ) -> io::Result<Vec<IpAddr>> {
        let mut last = self.0.lock().await;
        if let Some(answer) = last.as_ref().filter(|answer| answer.name == name && now() < answer.expires) {
            return answer.addresses.clone().map_err(io::Error::other);
        }
        let addresses = lookup.await.map_err(|error| error.to_string());
        *last = Some(Answer { name: name.to_owned(), addresses: addresses.clone(), expires: now() + CACHE_TIME });
        addresses.map_err(io::Error::other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_answer_is_used_for_its_name_until_it_expires() {
        let (cache, start) = (Cache::default(), clock::now());
        let get = async |name, elapsed: Duration, last: u8| {
            cache.get(name, || start + elapsed, async { Ok(vec![[10, 0, 0, last].into()]) }).await.unwrap()[0]
        };
        assert_eq!(get("app", Duration::ZERO, 1).await, IpAddr::from([10, 0, 0, 1]));
        assert_eq!(get("app", CACHE_TIME / 2, 2).await, IpAddr::from([10, 0, 0, 1]));
        assert_eq!(get("app", CACHE_TIME, 3).await, IpAddr::from([10, 0, 0, 3]));
        assert_eq!(get("other", CACHE_TIME, 4).await, IpAddr::from([10, 0, 0, 4]));
    }
}
