//! Fills the shards one after another, for an application with one process.
//!
//! The first shard reads that process's link. A reply or a broadcast to a client of another shard has to wake that
//! thread, which costs more than the delivery. So a shard gets connections only when the previous ones have their share.
//! Once all have theirs, each keeps the connections that the kernel gives it.

use std::{future::pending, io, net::SocketAddr, os::fd::AsRawFd as _};

use tokio::{
    net::TcpStream,
    sync::{Mutex, mpsc},
};

/// The connections of each shard, counted by the numbers of their descriptors. One thread writes to that many clients
/// faster than a stock server would.
const SHARE: usize = 1_024;
/// A shard that has this many connections waiting gets no more from the others.
const QUEUED_MAX: usize = 128;

type Accepted = (std::net::TcpStream, SocketAddr);

/// The connections on their way to each shard, for one port.
pub(crate) struct Packing(Vec<(mpsc::Sender<Accepted>, Mutex<mpsc::Receiver<Accepted>>)>);

impl Packing {
    /// Without shards, no connection is passed on.
    pub(crate) fn new(shards: usize) -> Packing {
        Packing((0..shards).map(|_| mpsc::channel(QUEUED_MAX)).map(|(to, from)| (to, Mutex::new(from))).collect())
    }

    /// Passes a new connection to the shard that is being filled, or returns it if `shard` is to serve it.
    pub(super) fn place(&self, shard: u8, tcp: TcpStream, peer: SocketAddr) -> io::Result<Option<TcpStream>> {
        let place = tcp.as_raw_fd().unsigned_abs() as usize / SHARE;
        let other = self.0.get(place).filter(|_| place != usize::from(shard));
        let Some(permit) = other.and_then(|(to, _)| to.try_reserve().ok()) else { return Ok(Some(tcp)) };
        permit.send((tcp.into_std()?, peer));
        Ok(None)
    }

    /// Waits for a connection from another shard. Cancel safe.
    pub(super) async fn accept(&self, shard: u8) -> io::Result<(TcpStream, SocketAddr)> {
        let Some((_, from)) = self.0.get(usize::from(shard)) else { return pending().await };
        let Some((tcp, peer)) = from.lock().await.recv().await else { return pending().await };
        Ok((TcpStream::from_std(tcp)?, peer))
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_connection_goes_to_the_shard_of_its_descriptor_until_all_shards_have_their_share() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (tcp, peer) = listener.accept().await.unwrap();
        let place = u8::try_from(tcp.as_raw_fd().unsigned_abs() as usize / SHARE).unwrap();
        let tcp = Packing::new(place.into()).place(place + 1, tcp, peer).unwrap().unwrap();
        let packing = Packing::new(usize::from(place) + 2);
        assert!(packing.place(place + 1, tcp, peer).unwrap().is_none());
        let (tcp, passed) = packing.accept(place).await.unwrap();
        assert!(passed == peer && packing.place(place, tcp, peer).unwrap().is_some());
    }
}
