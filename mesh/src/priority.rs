//! QUIC stream priorities; higher values are sent first.

/// The handshake and the link's own control messages.
pub(crate) const CONTROL: i32 = 10;
/// Rosters, and requests and replies of at most `request::URGENT` bytes.
pub(crate) const REQUEST: i32 = 5;
/// Room frames; QUIC's default.
pub(crate) const LANE: i32 = 0;
/// Pipes. Clients wait for their data, but room frames go first.
pub(crate) const PIPE: i32 = -5;
/// Larger requests and replies, and streams, which use the bandwidth that the lanes leave.
pub(crate) const BULK: i32 = -10;
