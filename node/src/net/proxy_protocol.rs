//! The PROXY protocol, versions 1 and 2. A layer 4 load balancer sends the client's address before any other bytes,
//! including the TLS handshake.
//!
//! Invariants: a header is accepted only from `server.trusted_proxies`, which must send one. Reading it is bounded in
//! bytes and time, and consumes no byte after the header.

use std::{io, net::IpAddr, time::Duration};

use proxy_header::{Error, ParseConfig, ProxyHeader};
use tokio::{
    io::AsyncReadExt,
    net::TcpStream,
    time::{sleep, timeout},
};

/// Maximum header size, including the addresses and any extensions.
const HEADER_BYTES_MAX: usize = 1_024;
/// The signatures of both header versions. No HTTP request or TLS handshake starts with them.
const SIGNATURES: [&[u8]; 2] = [b"PROXY ", b"\r\n\r\n\0\r\nQUIT\n"];
/// Delay before peeking again at an incomplete header. This is rare, because senders write the header at once.
const PEEK_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Debug, thiserror::Error)]
pub(crate) enum ProxyError {
    #[error("a PROXY protocol header from an address that is not in server.trusted_proxies")]
    Untrusted,
    /// A trusted proxy sent no header, or an invalid one.
    #[error("server.proxy_protocol is on: connections from this address must begin with a PROXY protocol header")]
    Malformed,
    /// The peer sent nothing, or an incomplete header, before the timeout.
    #[error("timed out waiting for the first bytes or the rest of a PROXY protocol header")]
    TimedOut,
    #[error("the peer closed the connection")]
    Closed,
}

impl From<io::Error> for ProxyError {
    fn from(_: io::Error) -> ProxyError {
        ProxyError::Closed
    }
}

/// Returns the client's address: from the header if `peer` is trusted, otherwise `peer` itself.
///
/// # Errors
/// The connection must be closed. None of its bytes were consumed.
pub(crate) async fn read_client_address(
    tcp: &mut TcpStream,
    peer: IpAddr,
    trusted: bool,
    time_limit: Duration,
) -> Result<IpAddr, ProxyError> {
    let result = async { if trusted { read(tcp, peer).await } else { expect_no_header(tcp).await.map(|()| peer) } };
    timeout(time_limit, result).await.unwrap_or(Err(ProxyError::TimedOut))
}

/// Consumes an optional header from a trusted peer. Load balancers also send one with their health checks on the admin
/// port.
///
/// # Errors
/// As `read_client_address`.
pub(crate) async fn skip_optional_header(
    tcp: &mut TcpStream,
    peer: IpAddr,
    trusted: bool,
    time_limit: Duration,
) -> Result<(), ProxyError> {
    let passed = async {
        match expect_no_header(tcp).await {
            Err(ProxyError::Untrusted) if trusted => read(tcp, peer).await.map(drop),
            result => result,
        }
    };
    timeout(time_limit, passed).await.unwrap_or(Err(ProxyError::TimedOut))
}

/// Fails if the connection starts with a PROXY protocol signature.
async fn expect_no_header(tcp: &TcpStream) -> Result<(), ProxyError> {
    let mut first = [0; 12];
    match tcp.peek(&mut first).await? {
        0 => Err(ProxyError::Closed),
        seen if SIGNATURES.iter().any(|signature| first[..seen].starts_with(signature)) => Err(ProxyError::Untrusted),
        _ => Ok(()),
    }
}

async fn read(tcp: &mut TcpStream, peer: IpAddr) -> Result<IpAddr, ProxyError> {
    let config = ParseConfig { include_tlvs: false, allow_v1: true, allow_v2: true };
    let mut header = vec![0; HEADER_BYTES_MAX];
    loop {
        let seen = tcp.peek(&mut header).await?;
        let (source, length) = match ProxyHeader::parse(&header[..seen], config) {
            // A header without an address is the load balancer's own health check.
            Ok((parsed, length)) => (parsed.proxied_address().map_or(peer, |parsed| parsed.source.ip()), length),
            Err(Error::BufferTooShort) if seen == 0 => return Err(ProxyError::Closed),
            Err(Error::BufferTooShort) if seen < HEADER_BYTES_MAX => {
                sleep(PEEK_INTERVAL).await;
                continue;
            }
            Err(_) => return Err(ProxyError::Malformed),
        };
        tcp.read_exact(&mut header[..length]).await?;
        return Ok(source.to_canonical());
    }
}

#[cfg(test)]
mod tests {
    use tokio::{io::AsyncWriteExt, net::TcpListener};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(2);
    const PEER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));
    const V1: &[u8] = b"PROXY TCP4 192.0.2.7 10.0.0.9 4711 3000\r\n";
    const V2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0f\xc0\0\x02\x07\x0a\0\0\x09\x12\x67\x0b\xb8\x04\0\0";

    /// The client's and the server's end of a TCP connection.
    async fn connection() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        (TcpStream::connect(listener.local_addr().unwrap()).await.unwrap(), listener.accept().await.unwrap().0)
    }

    /// Sends the bytes in two parts, and returns the result and the unconsumed bytes.
    async fn send_in_two_parts(trusted: bool, bytes: &[u8], cut: usize) -> (Result<IpAddr, ProxyError>, Vec<u8>) {
        let (mut client, mut tcp) = connection().await;
        let (first, second) = bytes.split_at(cut.min(bytes.len()));
        let write = async {
            client.write_all(first).await.unwrap();
            sleep(Duration::from_millis(20)).await;
            client.write_all(second).await.unwrap();
        };
        let (result, ()) = tokio::join!(read_client_address(&mut tcp, PEER, trusted, TIMEOUT), write);
        drop(client);
        let mut rest = Vec::new();
        tcp.read_to_end(&mut rest).await.unwrap();
        (result, rest)
    }

    #[tokio::test]
    async fn a_trusted_header_gives_the_client_address_and_later_bytes_are_not_consumed() {
        let tcp6 = b"PROXY TCP6 2001:db8::7 ::1 1 2\r\n".as_slice();
        let unknown = b"PROXY UNKNOWN\r\n".as_slice();
        let local = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0".as_slice();
        let cases =
            [(V1, "192.0.2.7"), (V2, "192.0.2.7"), (tcp6, "2001:db8::7"), (unknown, "10.0.0.1"), (local, "10.0.0.1")];
        for (header, source) in cases {
            for cut in [0, 1, 9, header.len() - 1, header.len()] {
                let (result, rest) = send_in_two_parts(true, &[header, b"GET / HTTP/1.1"].concat(), cut).await;
                assert_eq!(result.unwrap().to_string(), source, "{}", String::from_utf8_lossy(header));
                assert_eq!(rest, b"GET / HTTP/1.1");
            }
        }
    }

    #[tokio::test]
    async fn a_trusted_proxy_without_a_valid_header_is_refused() {
        let long = [b"\r\n\r\n\0\r\nQUIT\n\x21\x11\xff\xff".as_slice(), &[0; 2_000]].concat();
        let cases: [&[u8]; 6] = [
            b"GET / HTTP/1.1\r\n\r\n",
            b"PROXY TCP4 nobody nowhere 1 2\r\n",
            b"PROXY TCP4 1.2.3.4 1.2.3.4 1 99999\r\n",
            b"\x16\x03\x01\x00\x05hello",
            b"\r\n\r\n\0\r\nQUIT\n\x31\x11\0\0",
            &long,
        ];
        for bytes in cases {
            let (result, _) = send_in_two_parts(true, bytes, bytes.len()).await;
            assert!(matches!(result, Err(ProxyError::Malformed)), "{result:?} {}", String::from_utf8_lossy(bytes));
        }
    }

    #[tokio::test]
    async fn an_incomplete_header_times_out_and_a_closed_connection_is_reported() {
        for trusted in [true, false] {
            for bytes in
                [b"".as_slice(), b"PROXY TCP4 192.0.2.7 ", &V2[..20]].into_iter().take(if trusted { 3 } else { 1 })
            {
                assert!(matches!(send_in_two_parts(trusted, bytes, 0).await.0, Err(ProxyError::TimedOut)));
            }
            let (client, mut tcp) = connection().await;
            drop(client);
            assert!(matches!(read_client_address(&mut tcp, PEER, trusted, TIMEOUT).await, Err(ProxyError::Closed)));
        }
    }

    #[tokio::test]
    async fn an_untrusted_peer_is_served_only_without_a_header() {
        for bytes in [V1, V2] {
            assert!(matches!(send_in_two_parts(false, bytes, bytes.len()).await.0, Err(ProxyError::Untrusted)));
        }
        for bytes in [b"PUT / HTTP/1.1".as_slice(), b"\x16\x03\x01"] {
            let (result, rest) = send_in_two_parts(false, bytes, bytes.len()).await;
            assert_eq!((result.unwrap(), rest.as_slice()), (PEER, bytes));
        }
    }

    #[tokio::test]
    async fn the_header_is_optional_on_the_admin_port() {
        let local = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0".as_slice();
        for (trusted, header, passes) in
            [(true, local, true), (true, b"", true), (false, b"", true), (false, local, false)]
        {
            let (mut client, mut tcp) = connection().await;
            client.write_all(&[header, b"GET /readyz"].concat()).await.unwrap();
            drop(client);
            let skipped = skip_optional_header(&mut tcp, PEER, trusted, TIMEOUT).await;
            assert_eq!(skipped.is_ok(), passes, "{trusted} {header:?}");
            let mut rest = Vec::new();
            tcp.read_to_end(&mut rest).await.unwrap();
            assert_eq!(rest == b"GET /readyz", passes);
        }
    }
}
