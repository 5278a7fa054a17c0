//! The position up to which a shard has received a room's stored messages. Only worker mode uses it.

use mesh::slot::Position;

/// A position is requested again when it is this old.
const AGE_MAX_SECONDS: u32 = 60;

/// Times are seconds since the shard started, which keeps a room small.
#[derive(Debug, Default)]
pub(crate) struct Head {
    /// Present once the shard is subscribed.
    position: Option<Position>,
    requested: u32,
    has_messages: bool,
}

impl Head {
    pub(crate) fn position(&self) -> Option<Position> {
        self.position
    }

    /// Whether the room is known to have stored messages.
    pub(crate) fn has_messages(&self) -> bool {
        self.has_messages
    }

    pub(crate) fn note_messages(&mut self) {
        self.has_messages = true;
    }

    /// Takes the reply to a subscription, which messages may have overtaken. Returns whether it is the first position.
    pub(crate) fn handle_subscribed(&mut self, position: Position, now: u32) -> bool {
        let Some(known) = &mut self.position else {
            (self.position, self.requested) = (Some(position), now);
            return true;
        };
        if known.lineage != position.lineage || known.n < position.n {
            *known = position;
        }
        false
    }

    pub(crate) fn handle_message(&mut self, position: Position) {
        self.position = self.position.and(Some(position));
        self.note_messages();
    }

    pub(crate) fn handle_gap(&mut self, position: Position) {
        self.position = Some(position);
    }

    pub(crate) fn handle_unsubscribed(&mut self) {
        self.position = None;
    }

    /// Returns whether the shard must request the position from the room's slot now.
    pub(crate) fn poll_request(&mut self, now: u32) -> bool {
        let is_due = self.position.is_some() && now.saturating_sub(self.requested) >= AGE_MAX_SECONDS;
        if is_due {
            self.requested = now;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_reply_moves_the_position_back_only_in_another_epoch() {
        let (mut head, at) = (Head::default(), |lineage, n| Position { lineage, n });
        head.handle_message(at(1, 2));
        assert!(head.handle_subscribed(at(1, 3), 0));
        head.handle_message(at(1, 9));
        for (reply, expected) in [(at(1, 5), at(1, 9)), (at(2, 5), at(2, 5))] {
            assert!(!head.handle_subscribed(reply, 0));
            assert_eq!(head.position(), Some(expected));
        }
    }

    #[test]
    fn a_known_position_is_requested_at_most_once_a_minute() {
        let mut head = Head::default();
        assert!(!head.poll_request(100));
        head.handle_subscribed(Position { lineage: 1, n: 0 }, 100);
        assert_eq!([159, 160, 161, 220].map(|now| head.poll_request(now)), [false, true, false, true]);
    }
}
