//! The UDP socket and the QUIC endpoint on it.
//!
//! The socket buffer sizes are requested from the kernel, and the granted sizes are recorded.
//!
//! No kind of traffic starves. Datagrams (gossip) are sent before stream data. Streams are sent by `priority`, and
//! streams of equal priority take turns packet by packet (`send_fairness`; without it, a stream keeps sending until it
//! is empty, even if one of higher priority waits).

use std::{net::SocketAddr, sync::Arc, time::Duration};

use quinn::{
    AckFrequencyConfig, ClientConfig, Connection, Endpoint, EndpointConfig, IdleTimeout, ServerConfig, TransportConfig,
    VarInt,
    crypto::rustls::{QuicClientConfig, QuicServerConfig},
};
use socket2::{Domain, Protocol, Socket, Type};

use crate::{
    BindError, ClusterKeys, Config, NodeId, Timings, congestion,
    inline::InlineRuntime,
    reception::Reception,
    stream_limit,
    timers::Timers,
    tls::{self, Crypto, Trust},
    udp,
    windows::{CONNECTION_WINDOW, SEND_WINDOW, STREAM_WINDOW},
};

/// The requested size of the socket's send buffer and of its receive buffer.
const SOCKET_BUFFER: usize = 8 << 20;
/// The smallest buffer size to request from a kernel that refuses larger ones.
const SOCKET_BUFFER_MIN: usize = 64 << 10;
/// The unidirectional streams that a peer may have open: control, lanes and gossip.
const STREAMS: u32 = 16;
/// The bytes of gossip packets waiting to be read; beyond this the oldest are dropped.
const DATAGRAM_BUFFER: usize = 64 << 10;
/// The packets that a peer may receive before the next one needs an immediate ACK. With QUIC's default of one, the ACK
/// often leaves in a packet of its own just before the reply that could have carried it. The smallest congestion window
/// must hold several times as many, or the sender waits for delayed ACKs.
const UNACKED_PACKETS: u32 = 3;
/// The number of pending handshakes above which clients must validate their address.
pub(crate) const HALF_OPEN: usize = 100;

/// The QUIC endpoint and the cluster keys that it accepts.
pub(crate) struct Transport {
    endpoint: Endpoint,
    trust: Trust,
    node: NodeId,
    timings: Timings,
}

/// A bound endpoint.
pub(crate) struct Bound {
    pub(crate) transport: Transport,
    pub(crate) reception: Arc<Reception>,
    pub(crate) timers: Arc<dyn Timers>,
    pub(crate) address: SocketAddr,
    pub(crate) receive_buffer: usize,
    pub(crate) send_buffer: usize,
}

/// Binds the socket and starts the endpoint on the current runtime.
pub(crate) fn bind(config: &Config) -> Result<Bound, BindError> {
    let runtime = tokio::runtime::Handle::try_current().map_err(|_| BindError::NoRuntime)?;
    let failed = |source| BindError::Socket { address: config.listen, source };
    let socket = socket(config.listen).map_err(failed)?;
    let receive_buffer = socket.recv_buffer_size().map_err(failed)?;
    let send_buffer = socket.send_buffer_size().map_err(failed)?;
    let Crypto { server, client, trust } =
        tls::crypto(&config.keys, config.node).map_err(|error| BindError::Certificate(error.to_string()))?;
    let timers = config.timers.clone().unwrap_or_else(|| Arc::new(runtime.clone()));
    let socket = Arc::new(udp::Socket::new(socket.into(), &runtime, &*timers).map_err(failed)?);
    let (reception, inline) = (socket.reception(), Arc::new(InlineRuntime::new(runtime, timers.clone())));
    let endpoint =
        Endpoint::new_with_abstract_socket(EndpointConfig::default(), None, socket, inline).map_err(failed)?;
    let address = endpoint.local_addr().map_err(failed)?;
    let mut transport = Transport { endpoint, trust, node: config.node, timings: config.timings.clone() };
    transport.configure(server, client);
    Ok(Bound { transport, reception, timers, address, receive_buffer, send_buffer })
}

impl Transport {
    /// The endpoint for dialling and accepting connections.
    pub(crate) fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// Whether the peer certificate of an established connection is still accepted under the current keys.
    pub(crate) fn accepts(&self, connection: &Connection) -> bool {
        self.trust.accepts(connection)
    }

    /// Uses `keys` for all future handshakes. On error nothing changes.
    pub(crate) fn rotate(&mut self, keys: &ClusterKeys) -> Result<(), String> {
        let Crypto { server, client, trust } = tls::crypto(keys, self.node).map_err(|error| error.to_string())?;
        self.trust = trust;
        self.configure(server, client);
        Ok(())
    }

    fn configure(&mut self, server: Arc<QuicServerConfig>, client: Arc<QuicClientConfig>) {
        let mut accepting = ServerConfig::with_crypto(server);
        accepting.transport_config(Arc::new(self.transport_config())).migration(false).max_incoming(2 * HALF_OPEN);
        self.endpoint.set_server_config(Some(accepting));
        let mut dialling = ClientConfig::new(client);
        let mut transport = self.transport_config();
        transport.keep_alive_interval(Some(self.timings.keep_alive));
        dialling.transport_config(Arc::new(transport));
        self.endpoint.set_default_client_config(dialling);
    }

    fn transport_config(&self) -> TransportConfig {
        let mut acks = AckFrequencyConfig::default();
        acks.ack_eliciting_threshold(UNACKED_PACKETS.into());
        let mut transport = TransportConfig::default();
        transport
            .stream_receive_window(VarInt::from_u32(STREAM_WINDOW))
            .receive_window(VarInt::from_u32(CONNECTION_WINDOW))
            .send_window(SEND_WINDOW)
            .max_concurrent_uni_streams(VarInt::from_u32(STREAMS))
            .max_concurrent_bidi_streams(VarInt::from_u32(stream_limit::INITIAL))
            .datagram_receive_buffer_size(Some(DATAGRAM_BUFFER))
            .datagram_send_buffer_size(DATAGRAM_BUFFER)
            .initial_rtt(Duration::from_millis(2))
            .send_fairness(true)
            .ack_frequency_config(Some(acks))
            .congestion_controller_factory(Arc::new(congestion::Factory))
            // A timeout too large for a QUIC variable-length integer means no timeout.
            .max_idle_timeout(IdleTimeout::try_from(self.timings.idle).ok());
        transport
    }
}

fn socket(listen: SocketAddr) -> std::io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(listen), Type::DGRAM, Some(Protocol::UDP))?;
    if listen.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    request_buffer(|bytes| socket.set_recv_buffer_size(bytes))?;
    request_buffer(|bytes| socket.set_send_buffer_size(bytes))?;
    socket.set_nonblocking(true)?;
    socket.bind(&listen.into())?;
    Ok(socket)
}

/// Sets a socket buffer to `SOCKET_BUFFER`, or halves the size until the kernel accepts it. Linux caps a size at its
/// limit, whereas macOS can refuse it with `ENOBUFS`.
fn request_buffer(mut set: impl FnMut(usize) -> std::io::Result<()>) -> std::io::Result<()> {
    let mut bytes = SOCKET_BUFFER;
    loop {
        match set(bytes) {
            Err(_) if bytes > SOCKET_BUFFER_MIN => bytes /= 2,
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_buffer_size_is_halved_until_it_is_accepted() {
        let granted = |limit: usize| {
            let mut last = 0;
            let set = |bytes| {
                last = bytes;
                if bytes <= limit { Ok(()) } else { Err(std::io::ErrorKind::OutOfMemory.into()) }
            };
            request_buffer(set).ok().map(|()| last)
        };
        assert_eq!([usize::MAX, 3 << 20, 1_024].map(granted), [Some(SOCKET_BUFFER), Some(2 << 20), None]);
    }
}
