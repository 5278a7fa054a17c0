//! One non-blocking TCP connection, with or without TLS.
//!
//! Either way a read is one system call into the worker's buffer. Without TLS, the bytes are not copied.

use std::io::{self, BufRead as _, ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{CertificateError, ClientConfig, ClientConnection, Error};

use crate::client::ClientError;

/// A connection to a server.
#[derive(Debug)]
pub(super) struct Stream {
    tcp: TcpStream,
    tls: Option<Box<ClientConnection>>,
}

impl Stream {
    /// Wraps a connecting socket. `tls` is the configuration and the name that the certificate must have.
    pub(super) fn new(tcp: TcpStream, tls: Option<(&Arc<ClientConfig>, &str)>) -> io::Result<Stream> {
        let Some((config, name)) = tls else { return Ok(Stream { tcp, tls: None }) };
        let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
        let mut tls = ClientConnection::new(Arc::clone(config), name).map_err(io::Error::other)?;
        // The publish schedule bounds the output, as it does without TLS.
        tls.set_buffer_limit(None);
        Ok(Stream { tcp, tls: Some(Box::new(tls)) })
    }

    /// Reads once, and passes the plaintext to `on_bytes`. Returns the number of bytes from the socket: 0 at the end of
    /// the stream, and `None` if there are none now.
    #[inline]
    pub(super) fn read(
        &mut self,
        scratch: &mut [u8],
        mut on_bytes: impl FnMut(&[u8]) -> Result<(), ClientError>,
    ) -> Result<Option<usize>, ClientError> {
        let length = loop {
            match self.tcp.read(scratch) {
                Ok(length) => break length,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(None),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(self.failure(&error)),
            }
        };
        match &mut self.tls {
            Some(tls) if length == 0 && tls.is_handshaking() => Err(closed_in_handshake()),
            _ if length == 0 => Ok(Some(0)),
            None => on_bytes(&scratch[..length]).map(|()| Some(length)),
            Some(tls) => {
                decrypt(tls, &scratch[..length], &mut on_bytes).map(|open| Some(if open { length } else { 0 }))
            }
        }
    }

    /// Whether TLS has bytes to write even if the client has none.
    pub(super) fn wants_write(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.wants_write())
    }

    /// Writes as much as the socket accepts. Returns how many of `bytes` were taken.
    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<usize, ClientError> {
        let mut taken = 0;
        if let Some(tls) = &mut self.tls {
            tls.writer().write_all(bytes).map_err(|error| ClientError::Tls(error.to_string()))?;
            taken = bytes.len();
        }
        loop {
            let written = match &mut self.tls {
                Some(tls) if tls.wants_write() => tls.write_tls(&mut self.tcp).map(|_| 0),
                None if taken < bytes.len() => self.tcp.write(&bytes[taken..]),
                Some(_) | None => return Ok(taken),
            };
            match written {
                Ok(length) => taken += length,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(taken),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(self.failure(&error)),
            }
        }
    }

    fn failure(&self, error: &io::Error) -> ClientError {
        let is_closed = matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe);
        if is_closed && self.tls.as_ref().is_some_and(|tls| tls.is_handshaking()) {
            return closed_in_handshake();
        }
        ClientError::Http(error.to_string())
    }
}

/// Passes the plaintext of `records` to `on_bytes`. Returns `false` if the server has ended the TLS session.
fn decrypt(
    tls: &mut ClientConnection,
    mut records: &[u8],
    on_bytes: &mut impl FnMut(&[u8]) -> Result<(), ClientError>,
) -> Result<bool, ClientError> {
    while !records.is_empty() {
        tls.read_tls(&mut records).map_err(|error| ClientError::Tls(error.to_string()))?;
        let state = tls.process_new_packets().map_err(|error| describe(&error, tls.is_handshaking()))?;
        let mut reader = tls.reader();
        while let Ok(plaintext @ [_, ..]) = reader.fill_buf() {
            let length = plaintext.len();
            on_bytes(plaintext)?;
            reader.consume(length);
        }
        if state.peer_has_closed() {
            return Ok(false);
        }
    }
    Ok(true)
}

fn closed_in_handshake() -> ClientError {
    ClientError::Tls("the server closed the connection during the TLS handshake".to_owned())
}

/// Replaces the errors that rustls shows only by their variant's name, or with a time that differs for each client.
#[expect(clippy::wildcard_enum_match_arm, reason = "rustls describes its other errors itself")]
fn describe(error: &Error, is_handshaking: bool) -> ClientError {
    let invalid = |why| format!("invalid peer certificate: {why}");
    ClientError::Tls(match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            invalid("it is not signed by a trusted authority")
        }
        Error::InvalidCertificate(CertificateError::ExpiredContext { .. }) => invalid("it has expired"),
        Error::InvalidCertificate(CertificateError::NotValidYetContext { .. }) => invalid("it is not valid yet"),
        Error::InvalidMessage(_) if is_handshaking => "the response is not TLS".to_owned(),
        other => other.to_string(),
    })
}
