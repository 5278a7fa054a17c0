//! QUIC close codes, and the classification of failed connections.
//!
//! Codes are never renumbered. The code alone determines how a node reacts. The peer's reason text is only logged,
//! except for the generation that `RunError::later_generation` parses from it.

use quinn::{Connection, ConnectionError, TransportErrorCode, VarInt};

use crate::RefusalReason;

/// The transport codes of a peer that is stopping or has too many handshakes, whatever its key. During a handshake, QUIC
/// replaces a [`CloseCode`] with `APPLICATION_ERROR`.
const UNAVAILABLE: [TransportErrorCode; 2] =
    [TransportErrorCode::CONNECTION_REFUSED, TransportErrorCode::APPLICATION_ERROR];

/// The application error codes that a connection is closed with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CloseCode {
    /// The node is leaving the cluster or its mesh is stopping.
    Leaving = 1,
    /// A later incarnation of the same node has replaced the receiver.
    Replaced = 2,
    /// The two nodes already have a link.
    Duplicate = 3,
    /// A later incarnation of the dialling node is known, so the receiver must stop.
    Superseded = 4,
    /// The slot count, lane count or protocol version differs.
    Incompatible = 5,
    /// The peer violated the mesh protocol.
    Malformed = 6,
    /// The certificate and the hello name different nodes.
    WrongIdentity = 7,
    /// The node dialled itself.
    Ourselves = 8,
    /// The cluster key from which the peer's certificate derives is no longer accepted. A new handshake finds a common
    /// key.
    Rekeyed = 9,
    /// An earlier incarnation of the dialling node is alive, so the receiver must stop.
    Twin = 10,
    /// The nodes have the same cluster key, but belong to different services.
    OtherService = 11,
    /// The nodes have different seeds, and one has not resolved its own yet.
    Unresolved = 12,
}

impl CloseCode {
    /// The code in QUIC's representation.
    pub(crate) fn code(self) -> VarInt {
        VarInt::from_u32(self as u32)
    }
}

/// Closes a connection with a mesh close code.
pub(crate) fn close(connection: &Connection, code: CloseCode, reason: &str) {
    connection.close(code.code(), reason.as_bytes());
}

/// The reason why a connection failed or ended.
#[derive(Debug)]
pub(crate) struct Failure {
    /// Determines how the driver reacts.
    pub(crate) kind: FailureKind,
    /// A description for the log.
    pub(crate) reason: String,
    /// The reason to count in the metrics, if either side refused the connection.
    pub(crate) refusal: Option<RefusalReason>,
}

/// The categories of connection failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailureKind {
    /// The peer is unreachable or too slow. This is expected in normal operation.
    Unreachable,
    /// The TLS handshake failed, most likely because of a different cluster key. The peer is not authenticated.
    Handshake,
    /// The peer is authenticated, but it is incompatible or violated the protocol.
    Refused,
    /// The peer is authenticated, but belongs to another service.
    OtherService,
    /// A link to the peer already exists. This is expected in normal operation.
    Duplicate,
    /// The node reached itself, which is expected when it dials a seed.
    Ourselves,
    /// A later incarnation of this node exists, so this process must stop.
    Superseded,
    /// An earlier incarnation of this node is alive, so this process must stop.
    Twin,
}

impl Failure {
    pub(crate) fn new(kind: FailureKind, reason: impl std::fmt::Display) -> Failure {
        let refusal = match kind {
            FailureKind::Handshake => Some(RefusalReason::Key),
            FailureKind::OtherService => Some(RefusalReason::Identity),
            FailureKind::Superseded | FailureKind::Twin => Some(RefusalReason::Twin),
            FailureKind::Unreachable | FailureKind::Refused | FailureKind::Duplicate | FailureKind::Ourselves => None,
        };
        Failure { kind, reason: reason.to_string(), refusal }
    }

    /// The peer did not finish in time.
    pub(crate) fn timed_out(reason: &str) -> Failure {
        Failure { refusal: Some(RefusalReason::Timeout), ..Failure::new(FailureKind::Unreachable, reason) }
    }

    /// The failure for a connection that this node closed with `code`. It has the same kind that the peer derives from
    /// the code.
    pub(crate) fn closed_locally(code: CloseCode, reason: &str) -> Failure {
        from_code(code.code(), format!("{code:?}: {reason}"))
    }

    /// This node closed the connection because the peer must stop. This process keeps running.
    pub(crate) fn peer_must_stop(code: CloseCode, reason: &str) -> Failure {
        Failure { kind: FailureKind::Refused, ..Failure::closed_locally(code, reason) }
    }
}

impl From<ConnectionError> for Failure {
    fn from(error: ConnectionError) -> Failure {
        match error {
            ConnectionError::ApplicationClosed(close) => {
                let reason = format!("closed by peer: {}", String::from_utf8_lossy(&close.reason));
                match close.error_code {
                    // `Replaced` means that a later incarnation has taken over from this process.
                    code if code == CloseCode::Replaced.code() => Failure::new(FailureKind::Superseded, reason),
                    code => from_code(code, reason),
                }
            }
            ConnectionError::TimedOut => Failure::timed_out("timed out"),
            ConnectionError::ConnectionClosed(close) if UNAVAILABLE.contains(&close.error_code) => {
                Failure::new(FailureKind::Unreachable, format!("closed by peer: {close}"))
            }
            // A late packet of an abandoned attempt cannot be decrypted. No cluster key is involved at that stage.
            ConnectionError::TransportError(cause) if cause.reason == "authentication failed" => {
                Failure::new(FailureKind::Unreachable, cause)
            }
            _ if reached_another_node(&error) => Failure::new(FailureKind::Unreachable, error),
            ConnectionError::TransportError(_) | ConnectionError::ConnectionClosed(_) => {
                Failure::new(FailureKind::Handshake, error)
            }
            ConnectionError::VersionMismatch
            | ConnectionError::Reset
            | ConnectionError::LocallyClosed
            | ConnectionError::CidsExhausted => Failure::new(FailureKind::Unreachable, error),
        }
    }
}

/// Whether a dial has reached another node of this cluster, which has taken over the address of the dialled one.
///
/// rustls checks a certificate's name after its issuer, so the two nodes share a key. Its alert is also that of a
/// malformed certificate, and only the text differs.
fn reached_another_node(error: &ConnectionError) -> bool {
    error.to_string().contains("certificate not valid for name")
}

fn from_code(code: VarInt, reason: String) -> Failure {
    let failure = Failure::new(kind(code), reason);
    let counts_as = [
        (CloseCode::Incompatible, RefusalReason::Version),
        (CloseCode::Malformed, RefusalReason::Malformed),
        (CloseCode::WrongIdentity, RefusalReason::Identity),
    ];
    let found = counts_as.into_iter().find(|(of, _)| of.code() == code).map(|(_, reason)| reason);
    Failure { refusal: found.or(failure.refusal), ..failure }
}

fn kind(code: VarInt) -> FailureKind {
    match code {
        code if code == CloseCode::Superseded.code() => FailureKind::Superseded,
        code if code == CloseCode::Twin.code() => FailureKind::Twin,
        code if code == CloseCode::Duplicate.code() => FailureKind::Duplicate,
        code if code == CloseCode::Ourselves.code() => FailureKind::Ourselves,
        code if code == CloseCode::Leaving.code() || code == CloseCode::Rekeyed.code() => FailureKind::Unreachable,
        code if code == CloseCode::Unresolved.code() => FailureKind::Unreachable,
        code if code == CloseCode::OtherService.code() => FailureKind::OtherService,
        _ => FailureKind::Refused,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_that_stops_during_a_handshake_is_not_reported_as_having_another_key() {
        let closed = |error_code| {
            let close = quinn::ConnectionClose { error_code, frame_type: None, reason: "".into() };
            let Failure { kind, refusal, .. } = ConnectionError::ConnectionClosed(close).into();
            (kind, refusal)
        };
        assert_eq!(closed(TransportErrorCode::CONNECTION_REFUSED), (FailureKind::Unreachable, None));
        assert_eq!(closed(TransportErrorCode::APPLICATION_ERROR), (FailureKind::Unreachable, None));
        let unknown_authority = TransportErrorCode::crypto(48);
        assert_eq!(closed(unknown_authority), (FailureKind::Handshake, Some(RefusalReason::Key)));
    }
}
