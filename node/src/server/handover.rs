//! Takes an upgraded WebSocket from the HTTP server, and passes it to a shard.

use std::{io, rc::Rc};

use bytes::Bytes;
use hyper_util::rt::TokioIo;
use protocol::sid::Sid;
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use super::raw_url::Escaping;
use crate::{
    logging::log_limit::warn_limited,
    runtime::clock,
    shard::{
        Shard,
        message::{HttpMessage, Message},
        transport::{deflate::Window, tcp::Tcp},
    },
    state::admission::NewSession,
};

pub(super) enum LocalSession {
    /// An existing session and its shard.
    Existing(u8, Sid),
    New(NewSession),
}

/// Passes an upgraded connection to the shard of its session. It compresses if it has a `window`.
pub(super) fn hand_over(
    shard: &Rc<Shard>,
    upgraded: hyper::upgrade::Upgraded,
    session: LocalSession,
    window: Option<Window>,
    is_bare: bool,
) {
    let (tcp, rest) = match into_tcp(upgraded) {
        Ok(parts) => parts,
        Err(error) => return warn_limited!(%error, "a WebSocket could not be handed to its shard"),
    };
    match session {
        LocalSession::Existing(at, sid) if at == shard.number() => {
            shard.with(|gateway| gateway.adopt_websocket(&sid, tcp, window, is_bare, rest, clock::now()));
        }
        LocalSession::Existing(at, sid) => {
            shard.send_to_shard(at, Message::Http(HttpMessage::WebSocket { sid, tcp, window, is_bare, rest }));
        }
        LocalSession::New(new_session) => {
            shard.with(|gateway| gateway.open_websocket(new_session, tcp, window, is_bare, rest, clock::now()));
        }
    }
}

/// Extracts the underlying socket and any bytes that hyper read past the end of the request.
fn into_tcp(upgraded: hyper::upgrade::Upgraded) -> io::Result<(Tcp, Bytes)> {
    let upgraded = match upgraded.downcast::<TokioIo<Escaping<TcpStream>>>() {
        Ok(parts) => {
            let (socket, rest) = parts.io.into_inner().into_parts(parts.read_buf);
            return Ok((Tcp::plain(socket.into_std()?), rest));
        }
        Err(upgraded) => upgraded,
    };
    let parts =
        upgraded.downcast::<TokioIo<Escaping<TlsStream<TcpStream>>>>().map_err(|_| io::ErrorKind::Unsupported)?;
    let (stream, rest) = parts.io.into_inner().into_parts(parts.read_buf);
    let (socket, connection) = stream.into_inner();
    Ok((Tcp::tls(socket.into_std()?, connection), rest))
}
