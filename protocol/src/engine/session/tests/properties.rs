//! Property test: the session's invariants hold for any sequence of client and driver actions.

use proptest::prelude::*;

use super::*;

#[derive(Clone, Debug)]
enum Step {
    Get,
    AbortGet,
    ReleaseGet,
    Post(usize),
    PostText(&'static str),
    StartPost,
    AbortPost,
    OpenWebSocket,
    WebSocket(&'static str),
    CloseWebSocket,
    Send(usize),
    Advance(u64),
    Drain,
    Close(CloseReason),
}

fn any_step() -> impl Strategy<Value = Step> {
    let texts =
        || prop::sample::select(vec!["2probe", "2probe", "5", "5", "3", "3", "4", "4", "4", "6", "0", "1", "2", ""]);
    let reasons = vec![CloseReason::ServerClose, CloseReason::SlowConsumer];
    prop_oneof![
        6 => Just(Step::Get),
        1 => Just(Step::AbortGet),
        1 => Just(Step::ReleaseGet),
        3 => (1_usize..4).prop_map(Step::Post),
        1 => texts().prop_map(Step::PostText),
        1 => Just(Step::StartPost),
        1 => Just(Step::AbortPost),
        3 => Just(Step::OpenWebSocket),
        6 => texts().prop_map(Step::WebSocket),
        1 => Just(Step::CloseWebSocket),
        6 => (1_usize..20).prop_map(Step::Send),
        3 => (0_u64..250).prop_map(Step::Advance),
        6 => Just(Step::Drain),
        1 => prop::sample::select(reasons).prop_map(Step::Close),
    ]
}

/// A model of the client and driver. It counts sent and received messages and checks the invariants.
struct Model {
    rig: Rig,
    open_polls: usize,
    sent: usize,
    seen: usize,
    posted: usize,
    delivered: usize,
    closing: bool,
    closed: bool,
}

impl Model {
    fn apply(&mut self, step: &Step) {
        let now = self.rig.now;
        match step {
            // A refused second poll leaves the first poll waiting for its response.
            Step::Get => self.open_polls += usize::from(self.rig.session.handle_get(now).is_ok()),
            Step::AbortGet => {
                self.drain();
                self.rig.session.handle_get_aborted();
                self.open_polls = 0;
            }
            Step::ReleaseGet => self.rig.session.handle_get_released(),
            Step::Post(count) => {
                let texts: Vec<_> = (self.posted..).take(*count).map(|n| format!("4{n}")).collect();
                if self.rig.session.transport() == Transport::Polling && self.rig.post(&texts.join("\x1e")).is_ok() {
                    self.posted += if self.closing { 0 } else { *count };
                }
            }
            Step::PostText(text) => drop(self.rig.post(text)),
            Step::StartPost => drop(self.rig.session.handle_post_started()),
            Step::AbortPost => self.rig.session.handle_post_aborted(),
            Step::OpenWebSocket => drop(self.rig.session.handle_websocket_opened(now)),
            Step::WebSocket("4") => {
                self.rig.ws(&format!("4{}", self.posted));
                let counts = self.rig.session.transport() == Transport::WebSocket && !self.rig.session.is_closed();
                self.posted += usize::from(counts);
            }
            Step::WebSocket(text) => self.rig.ws(text),
            Step::CloseWebSocket => self.rig.session.handle_websocket_closed(true, now),
            Step::Send(count) => {
                (self.sent..).take(*count).for_each(|n| self.rig.session.send(text(&n.to_string())));
                self.sent += count;
            }
            Step::Advance(milliseconds) => self.rig.advance(*milliseconds),
            Step::Drain => self.drain(),
            Step::Close(reason) => {
                self.rig.session.close(*reason, now);
                self.closing = true;
            }
        }
    }

    fn drain(&mut self) {
        for output in self.rig.outputs() {
            assert!(!self.closed, "{output:?} after the end");
            match output {
                Output::PollAnswer(body) => {
                    assert!(self.open_polls > 0, "a poll response without a pending poll");
                    self.open_polls -= 1;
                    assert!(!body.is_empty());
                    assert!(!body.ends_with("\x1e1"), "the close packet shares a response");
                    body.split('\x1e').for_each(|packet| self.check_received(packet));
                }
                Output::WebSocket(packet) => {
                    let mut text = Vec::new();
                    packet.encode(&mut text);
                    self.check_received(std::str::from_utf8(&text).unwrap());
                }
                Output::Message(Message::Text(text)) => {
                    // A bare `4` by POST is the only message without a number.
                    if !text.is_empty() {
                        assert_eq!(text, self.delivered.to_string(), "order of what the client sent");
                        self.delivered += 1;
                    }
                }
                Output::Message(Message::Binary(_)) => panic!("no binary message was sent"),
                Output::Upgraded | Output::CloseWebSocket(_) => {}
                Output::Closed(_) => self.closed = true,
            }
        }
    }

    fn check_received(&mut self, packet: &str) {
        if let Some(number) = packet.strip_prefix('4') {
            assert_eq!(number, self.seen.to_string(), "order of what the server sent");
            self.seen += 1;
        }
    }

    /// Polls until the session has no buffered packets.
    fn settle(&mut self) {
        self.drain();
        for _ in 0..self.sent {
            if self.rig.session.transport() == Transport::Polling && self.rig.session.buffered_bytes() > 0 {
                self.apply(&Step::Get);
                self.drain();
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn nothing_is_lost_reordered_or_left_unanswered(steps in prop::collection::vec(any_step(), 0..60)) {
        let rig = Rig::with(Transport::Polling, config());
        let mut model = Model { rig, open_polls: 0, sent: 0, seen: 0, posted: 0, delivered: 0, closing: false, closed: false };
        for step in &steps {
            model.apply(step);
        }
        model.settle();
        prop_assert_eq!(model.closed, model.rig.session.is_closed(), "`Output::Closed` is produced exactly when the session ends");
        if model.closed || model.rig.session.transport() == Transport::WebSocket {
            prop_assert_eq!(model.open_polls, 0, "a poll is left open");
        }
        if model.closed {
            prop_assert_eq!(model.rig.session.poll_timeout(), None);
            prop_assert_eq!(model.rig.session.buffered_bytes(), 0);
        } else if !model.closing {
            prop_assert_eq!(model.seen, model.sent, "every message arrived");
        }
        // Closing drops received messages that the driver has not taken, so some may never be delivered.
        prop_assert!(model.delivered <= model.posted);
        if !model.closing {
            prop_assert_eq!(model.delivered, model.posted, "every accepted message was delivered");
        }
    }
}
