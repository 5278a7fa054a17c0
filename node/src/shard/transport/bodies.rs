//! Lets the backlogs of several clients share the body of a message whose copies differ only at their ends, as they do
//! with recovery tokens.
//!
//! Invariant: bodies are matched by their bytes, so it does not matter which parser, compression or route made a copy.

use std::collections::HashSet;

use bytes::Bytes;
use protocol::engine::Message;

/// A shorter body would take more memory to share than to copy.
const BODY_BYTES_MIN: usize = 256;
/// The length of a body is a multiple of this, so that copies whose ends differ slightly in length still match.
const STEP_BYTES: usize = 64;
/// The bytes of a packet that may follow its token: brackets, or in msgpack the name of a namespace of usual length.
pub(crate) const AFTER_TOKEN_BYTES: usize = 32;
/// What compression adds to the end of a message that it leaves uncompressed.
const STORED_BLOCK_BYTES: usize = 6;

/// The bodies that have entered a backlog in this turn.
#[derive(Debug, Default)]
pub(crate) struct Bodies {
    all: HashSet<Bytes, foldhash::fast::RandomState>,
    /// The body that was requested last. The next client usually has the same one, which then needs no hash.
    latest: Bytes,
}

impl Bodies {
    /// A view for the messages of one client, whose recovery token has `token_bytes`.
    pub(crate) fn before_token(&mut self, token_bytes: usize, namespace: &str) -> Sharing<'_> {
        Sharing { bodies: self, unique_bytes: token_bytes + namespace.len() + AFTER_TOKEN_BYTES + STORED_BLOCK_BYTES }
    }

    /// Leaves the bodies to the backlogs that hold them.
    pub(crate) fn end_turn(&mut self) {
        if !self.all.is_empty() {
            *self = Bodies::default();
        }
    }
}

/// Finds the bodies of one client's messages.
pub(crate) struct Sharing<'a> {
    bodies: &'a mut Bodies,
    /// How many bytes at the end of a message may differ between clients.
    unique_bytes: usize,
}

impl Sharing<'_> {
    /// A proper prefix of a message's content, in memory that other clients share. `None` for a short message.
    pub(crate) fn body_of_message(&mut self, message: &Message) -> Option<Bytes> {
        self.body_of(match message {
            Message::Text(text) => text.as_bytes(),
            Message::Binary(data) => data,
        })
    }

    /// A proper prefix of a frame's payload, in memory that other clients share. `None` for a short payload.
    pub(crate) fn body_of(&mut self, payload: &[u8]) -> Option<Bytes> {
        let body = &payload[..payload.len().saturating_sub(self.unique_bytes) / STEP_BYTES * STEP_BYTES];
        (body.len() >= BODY_BYTES_MIN).then(|| {
            let Bodies { all, latest } = &mut *self.bodies;
            if *latest != *body {
                *latest = all.get(body).cloned().unwrap_or_else(|| {
                    let body = Bytes::copy_from_slice(body);
                    all.insert(body.clone());
                    body
                });
            }
            latest.clone()
        })
    }
}
