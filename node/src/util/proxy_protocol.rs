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
const BEGINNINGS: [&[u8]; 2] = [b"PROXY ", b"\r\n\r\n\0\r\nQUIT\n"];
/// Delay before peeking again at an incomplete header. This is rare, because senders write the header at once.
const LOOK_AGAIN: Duration = Duration::from_millis(10);

/// Why a connection is refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refused {
    /// An untrusted address sent a header.
    #[error("a PROXY protocol header from an address that is not in server.trusted_proxies")]
    Stranger,
    /// A trusted proxy sent no header, or an invalid one.
    #[error("server.proxy_protocol is on: connections from this address must begin with a PROXY protocol header")]
    Malformed,
    /// The peer sent nothing, or an incomplete header, before the timeout.
    #[error("timed out waiting for the first bytes or the rest of a PROXY protocol header")]
    Silent,
    /// The peer closed the connection.
    #[error("the peer closed the connection")]
    Gone,
}

impl From<io::Error> for Refused {
    fn from(_: io::Error) -> Refused {
        Refused::Gone
    }
}

/// Returns the client's address: from the header if `peer` is trusted, otherwise `peer` itself.
///
/// # Errors
/// The connection must be closed. None of its bytes were consumed.
pub(crate) async fn hear(
    tcp: &mut TcpStream,
    peer: IpAddr,
    trusted: bool,
    patience: Duration,
) -> Result<IpAddr, Refused> {
    let heard = async { if trusted { read(tcp, peer).await } else { judge(tcp).await.map(|()| peer) } };
    timeout(patience, heard).await.unwrap_or(Err(Refused::Silent))
}

/// Consumes an optional header from a trusted peer. Load balancers also send one with their health checks on the admin
/// port.
///
/// # Errors
/// As `read_client_address`.
pub(crate) async fn pass(tcp: &mut TcpStream, peer: IpAddr, trusted: bool, patience: Duration) -> Result<(), Refused> {
    let passed = async {
        match judge(tcp).await {
            Err(Refused::Stranger) if trusted => read(tcp, peer).await.map(drop),
            judged => judged,
        }
    };
    timeout(patience, passed).await.unwrap_or(Err(Refused::Silent))
}

/// Fails if the connection starts with a PROXY protocol signature.
async fn judge(tcp: &TcpStream) -> Result<(), Refused> {
    let mut first = [0; 12];
    match tcp.peek(&mut first).await? {
        0 => Err(Refused::Gone),
        seen if BEGINNINGS.iter().any(|beginning| first[..seen].starts_with(beginning)) => Err(Refused::Stranger),
        _ => Ok(()),
    }
}

async fn read(tcp: &mut TcpStream, peer: IpAddr) -> Result<IpAddr, Refused> {
    let config = ParseConfig { include_tlvs: false, allow_v1: true, allow_v2: true };
    let mut header = vec![0; HEADER_BYTES_MAX];
    loop {
        let seen = tcp.peek(&mut header).await?;
        let (source, length) = match ProxyHeader::parse(&header[..seen], config) {
            // A header without an address is the load balancer's own health check.
            Ok((said, length)) => (said.proxied_address().map_or(peer, |said| said.source.ip()), length),
            Err(Error::BufferTooShort) if seen == 0 => return Err(Refused::Gone),
            Err(Error::BufferTooShort) if seen < HEADER_BYTES_MAX => {
                sleep(LOOK_AGAIN).await;
                continue;
            }
            Err(_) => return Err(Refused::Malformed),
        };
        tcp.read_exact(&mut header[..length]).await?;
        return Ok(source.to_canonical());
    }
}

#[cfg(test)]
mod tests {
    use tokio::{io::AsyncWriteExt, net::TcpListener};

    use super::*;

    const PATIENCE: Duration = Duration::from_millis(200);
    const PEER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));
    const V1: &[u8] = b"PROXY TCP4 192.0.2.7 10.0.0.9 4711 3000\r\n";
    const V2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0f\xc0\0\x02\x07\x0a\0\0\x09\x12\x67\x0b\xb8\x04\0\0";

    /// Sends the bytes in two parts, and returns the result and the unconsumed bytes.
    async fn said(trusted: bool, bytes: &[u8], cut: usize) -> (Result<IpAddr, Refused>, Vec<u8>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut tcp, _) = listener.accept().await.unwrap();
        let (first, second) = bytes.split_at(cut.min(bytes.len()));
        let write = async {
            client.write_all(first).await.unwrap();
            sleep(Duration::from_millis(20)).await;
            client.write_all(second).await.unwrap();
        };
        let (heard, ()) = tokio::join!(hear(&mut tcp, PEER, trusted, PATIENCE), write);
        drop(client);
        let mut rest = Vec::new();
        tcp.read_to_end(&mut rest).await.unwrap();
        (heard, rest)
    }

    #[tokio::test]
    async fn a_trusted_balancer_says_whom_it_speaks_for_and_nothing_behind_it_is_taken() {
        let tcp6 = b"PROXY TCP6 2001:db8::7 ::1 1 2\r\n".as_slice();
        let unknown = b"PROXY UNKNOWN\r\n".as_slice();
        let local = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0".as_slice();
        let cases =
            [(V1, "192.0.2.7"), (V2, "192.0.2.7"), (tcp6, "2001:db8::7"), (unknown, "10.0.0.1"), (local, "10.0.0.1")];
        for (header, source) in cases {
            for cut in [0, 1, 9, header.len() - 1, header.len()] {
                let (heard, rest) = said(true, &[header, b"GET / HTTP/1.1"].concat(), cut).await;
                assert_eq!(heard.unwrap().to_string(), source, "{}", String::from_utf8_lossy(header));
                assert_eq!(rest, b"GET / HTTP/1.1");
            }
        }
    }

    #[tokio::test]
    async fn a_trusted_balancer_that_says_something_else_is_refused() {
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
            let (heard, _) = said(true, bytes, bytes.len()).await;
            assert!(matches!(heard, Err(Refused::Malformed)), "{heard:?} {}", String::from_utf8_lossy(bytes));
        }
    }

    #[tokio::test]
    async fn whoever_does_not_finish_is_given_up_and_whoever_leaves_was_never_there() {
        for trusted in [true, false] {
            for bytes in
                [b"".as_slice(), b"PROXY TCP4 192.0.2.7 ", &V2[..20]].into_iter().take(if trusted { 3 } else { 1 })
            {
                assert!(matches!(said(trusted, bytes, 0).await.0, Err(Refused::Silent)));
            }
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            drop(TcpStream::connect(listener.local_addr().unwrap()).await.unwrap());
            let (mut tcp, _) = listener.accept().await.unwrap();
            assert!(matches!(hear(&mut tcp, PEER, trusted, PATIENCE).await, Err(Refused::Gone)));
        }
    }

    #[tokio::test]
    async fn nobody_else_may_speak_for_others_but_everybody_for_himself() {
        for bytes in [V1, V2] {
            assert!(matches!(said(false, bytes, bytes.len()).await.0, Err(Refused::Stranger)));
        }
        for bytes in [b"PUT / HTTP/1.1".as_slice(), b"\x16\x03\x01"] {
            let (heard, rest) = said(false, bytes, bytes.len()).await;
            assert_eq!((heard.unwrap(), rest.as_slice()), (PEER, bytes));
        }
    }

    #[tokio::test]
    async fn a_balancer_that_looks_in_may_introduce_itself_and_others_need_not() {
        let local = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0".as_slice();
        for (trusted, header, passes) in
            [(true, local, true), (true, b"", true), (false, b"", true), (false, local, false)]
        {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (mut tcp, _) = listener.accept().await.unwrap();
            client.write_all(&[header, b"GET /readyz"].concat()).await.unwrap();
            drop(client);
            assert_eq!(pass(&mut tcp, PEER, trusted, PATIENCE).await.is_ok(), passes, "{trusted} {header:?}");
            let mut rest = Vec::new();
            tcp.read_to_end(&mut rest).await.unwrap();
            assert_eq!(rest == b"GET /readyz", passes);
        }
    }
}
