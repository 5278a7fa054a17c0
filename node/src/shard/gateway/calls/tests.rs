//! Tests of handler calls. Real packets are sent over polling to one shard's gateway, without a real clock or network.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
    task::Poll,
    time::{Duration, Instant},
};

use bytes::Bytes;
use protocol::{engine::Message, sid::Sid};
use tokio::sync::oneshot;

use super::*;
use crate::{
    app::gateway_alone,
    metrics::RejectReason,
    runtime::clock,
    shard::{
        gateway::Task,
        handler::{
            Admission, Args, AskError, Deferred, DisconnectReason, EmitError, Handler, Handshake, History, Identity,
            Layer,
        },
        message,
        transport::poll_reply::PollReply,
    },
    state::admission,
};

/// A handler that records its calls and acts according to the event's name.
#[derive(Default)]
pub(super) struct Scripted {
    engine: bool,
    calls: Mutex<Vec<String>>,
    kept: Mutex<Option<Ack>>,
    /// The senders that complete the deferred results, oldest first.
    pub(super) waiting: Mutex<VecDeque<oneshot::Sender<&'static str>>>,
}

impl Scripted {
    fn note(&self, call: String) {
        self.calls.lock().unwrap().push(call);
    }

    pub(super) fn calls(&self) -> Vec<String> {
        std::mem::take(&mut *self.calls.lock().unwrap())
    }

    /// Returns a deferred result that waits for a string from the test. `then` gets `None` if the sender was dropped.
    fn later<T: 'static>(
        &self,
        then: impl FnOnce(&mut Socket<'_>, Option<&'static str>) -> T + 'static,
    ) -> Deferred<T> {
        let (sender, receiver) = oneshot::channel();
        self.waiting.lock().unwrap().push_back(sender);
        Deferred::new(receiver, |socket, value| then(socket, value.ok()))
    }
}

/// A handler shared by the test and the gateway.
#[derive(Clone)]
struct Shared(Arc<Scripted>);

impl Shared {
    /// Starts the operation that `event` names. Returns `None` for an unknown name.
    fn start(&self, socket: &mut Socket<'_>, event: &str, args: &Args) -> Option<()> {
        let kept = self.0.clone();
        let note_answer = move |socket: &mut Socket<'_>, answer: Result<Args, AskError>| {
            let answer = answer.map(|args| args.json);
            kept.note(format!("answer {answer:?} {}", socket.is_connected()));
        };
        let kept = self.0.clone();
        match event {
            "ask" => socket.ask("q", args, Duration::from_secs(1), note_answer).unwrap(),
            "ask much" => {
                for _ in 0..256 {
                    socket.ask("q", args, Duration::from_secs(1), note_answer.clone()).unwrap();
                }
                let one_more = socket.ask("q", args, Duration::from_secs(1), note_answer);
                assert_eq!(one_more, Err(EmitError::TooManyAsks));
            }
            "join" => drop(socket.join("a").unwrap()),
            "join much" => {
                for _ in 0..4_097 {
                    let kept = kept.clone();
                    socket.join("a").unwrap().then(move |_, joined| {
                        joined.unwrap_or_else(|why| {
                            kept.note(why.code.as_str().to_owned());
                            History { epoch: String::new(), offset: 0, items: vec![], complete: true, gap: false }
                        });
                    });
                }
            }
            "publish to two" => socket.to("a").to("b").publish("x", args).unwrap().then(move |_, outcome| {
                kept.note(format!("{:?}", outcome.unwrap().offset));
            }),
            "wrong rooms" => {
                let id = socket.id().to_owned();
                assert_eq!(socket.join(&*id).unwrap_err(), EmitError::RoomOfASocket);
                assert_eq!(socket.join("").unwrap_err(), EmitError::Name);
                assert_eq!(socket.to("a\n").publish("x", args).unwrap_err(), EmitError::Name);
                assert_eq!(socket.broadcast().id("1").publish("x", args).unwrap_err(), EmitError::Id);
                let many = (0..2_049).fold(socket.broadcast(), |all, n| all.to(&n.to_string()));
                assert_eq!(many.publish("x", args).unwrap_err(), EmitError::TooManyRooms);
            }
            "leave and speak" => {
                socket.disconnect();
                socket.emit("last", args).unwrap();
            }
            _ => return None,
        }
        Some(())
    }
}

impl Handler for Shared {
    fn layer(&self) -> Layer {
        if self.0.engine { Layer::EngineIo } else { Layer::SocketIo }
    }

    fn accepts(&self, namespace: &str) -> bool {
        assert_ne!(namespace, "/panic", "planned");
        namespace != "/closed"
    }

    fn admit(&self, client: &Handshake<'_>) -> Admission {
        if client.auth != Some("{\"wait\":1}") {
            return Admission::Admit(Identity::default());
        }
        Admission::Later(self.0.later(|socket, value| {
            assert!(!socket.is_connected());
            let identity = value.map(Identity::user);
            identity.ok_or(Refused::own("forgotten", "")).into()
        }))
    }

    fn on_connect(&self, socket: &mut Socket<'_>, auth: Option<&str>) {
        self.0.note(format!("connect {} {}", socket.namespace(), auth.unwrap_or("-")));
        socket.emit("hello", &Args::text("[1, {\"a\": 2}]")).unwrap();
    }

    fn on_event(&self, socket: &mut Socket<'_>, event: &Event<'_>, ack: Option<Ack>) -> Handled {
        let args = event.args();
        self.0.note(format!("{} {}", event.name(), args.json));
        match (event.name(), ack) {
            ("panic", _) => panic!("planned"),
            ("echo", None) => socket.emit("back", &args).unwrap(),
            ("echo", Some(ack)) => socket.ack(ack, &args).unwrap(),
            ("keep", ack) => *self.0.kept.lock().unwrap() = ack,
            ("answer kept", _) => {
                let kept = self.0.kept.lock().unwrap().take().unwrap();
                socket.ack(kept, &args).unwrap();
            }
            ("later", ack) => {
                return Handled::Later(self.0.later(|socket, value| match value {
                    Some("panic") => panic!("planned"),
                    Some(value) => {
                        let _ = socket.emit("back", &Args::text(format!("[\"{value}\"]")));
                        Handled::Yes
                    }
                    None => Handled::No(ack),
                }));
            }
            ("mistakes", _) => {
                let many = Args { json: "[]".into(), attachments: vec![Bytes::new(); 11] };
                assert_eq!(socket.emit("connect", &args), Err(EmitError::ReservedName));
                assert_eq!(socket.emit("x", &many), Err(EmitError::TooManyAttachments));
                assert!(matches!(socket.emit("x", &Args::text("{}")), Err(EmitError::Args(_))));
            }
            (name, ack) => {
                return self.start(socket, name, &args).map_or(Handled::No(ack), |()| Handled::Yes);
            }
        }
        Handled::Yes
    }

    fn on_disconnect(&self, socket: &mut Socket<'_>, why: DisconnectReason) {
        self.0.note(format!("disconnect {} {why:?}", socket.namespace()));
        assert!(!socket.is_connected());
        assert_eq!(socket.emit("x", &Args::text("[]")), Err(EmitError::Gone));
        if !socket.rooms().is_empty() {
            self.0.note(format!("from {:?}", socket.rooms()));
        }
        assert_ne!(socket.namespace(), "/panics-at-the-end", "planned");
    }

    fn on_message(&self, message: Message) -> Option<Message> {
        (message != Message::Text("quiet".into())).then_some(message)
    }
}

/// A gateway with its handler and a manual clock.
pub(super) struct Fixture {
    pub(super) gateway: Gateway,
    pub(super) handler: Arc<Scripted>,
    now: Instant,
    tasks: Vec<Task>,
}

impl Fixture {
    pub(super) fn new(engine: bool) -> Fixture {
        let handler = Arc::new(Scripted { engine, ..Scripted::default() });
        let gateway = gateway_alone("socketio.connect_timeout = \"1s\"", Shared(handler.clone())).unwrap();
        Fixture { gateway, handler, now: clock::now(), tasks: Vec::new() }
    }

    /// A gateway with one session that is connected to `/`.
    pub(super) fn connected() -> (Fixture, Sid) {
        let mut fixture = Fixture::new(false);
        let sid = fixture.connect();
        (fixture, sid)
    }

    /// Opens a session that has not connected to a namespace.
    pub(super) fn open(&mut self) -> Sid {
        let known: Vec<Sid> = self.gateway.clients.iter().map(|(_, connection)| connection.sid).collect();
        let new_session =
            self.gateway.env.context.admit([127, 0, 0, 1].into(), &admission::handshake(), self.now).ok().unwrap();
        let (reply, answer) = oneshot::channel();
        self.gateway.open_polling(new_session, reply, self.now);
        assert!(self.body(answer).unwrap().starts_with('0'));
        self.gateway.clients.iter().map(|(_, connection)| connection.sid).find(|sid| !known.contains(sid)).unwrap()
    }

    /// Opens a session and connects it to `/`.
    pub(super) fn connect(&mut self) -> Sid {
        let sid = self.open();
        self.post(&sid, "40");
        self.poll(&sid).unwrap();
        self.handler.calls();
        sid
    }

    /// Posts packets, separated as in a polling body.
    pub(super) fn post(&mut self, sid: &Sid, body: &str) {
        let (reply, started) = oneshot::channel();
        self.gateway.handle(message::Message::Http(message::HttpMessage::PostStarted { sid: *sid, reply }), self.now);
        self.gateway.turn(self.now);
        assert!(started.blocking_recv().unwrap().is_ok());
        let (reply, answer) = oneshot::channel();
        let body = Bytes::copy_from_slice(body.as_bytes());
        self.gateway.handle(message::Message::Http(message::HttpMessage::Post { sid: *sid, body, reply }), self.now);
        let _ = self.body(answer);
    }

    /// Polls a session. Returns `None` if nothing is queued; the poll then stays open.
    pub(super) fn poll(&mut self, sid: &Sid) -> Option<String> {
        let (reply, answer) = oneshot::channel();
        self.gateway.handle(message::Message::Http(message::HttpMessage::Get { sid: *sid, reply }), self.now);
        self.body(answer)
    }

    fn body(&mut self, mut answer: oneshot::Receiver<PollReply>) -> Option<String> {
        self.turn();
        Some(String::from_utf8(answer.try_recv().ok()?.body().to_vec()).unwrap())
    }

    pub(super) fn turn(&mut self) {
        self.tasks.extend(self.gateway.turn(self.now));
    }

    /// Completes the oldest deferred result with `value`, and runs its future.
    pub(super) fn complete_deferred(&mut self, value: Option<&'static str>) {
        let waiting = self.handler.waiting.lock().unwrap().pop_front().unwrap();
        match value {
            Some(value) => waiting.send(value).unwrap(),
            None => drop(waiting),
        }
        for task in std::mem::take(&mut self.tasks) {
            let Task::Await(mut awaited) = task else { continue };
            match awaited.0.as_mut().poll(&mut std::task::Context::from_waker(std::task::Waker::noop())) {
                Poll::Ready(resume) => self.gateway.resume(resume, self.now),
                Poll::Pending => self.tasks.push(Task::Await(awaited)),
            }
        }
        self.turn();
    }

    pub(super) fn is_open(&self, sid: &Sid) -> bool {
        self.gateway.clients.find_session(sid).is_some()
    }
}

#[test]
fn events_emitted_on_connect_follow_the_connect_reply() {
    let mut fixture = Fixture::new(false);
    let sid = fixture.open();
    fixture.post(&sid, "40/chat,{\"token\":\"x\"}");
    assert_eq!(fixture.handler.calls(), ["connect /chat {\"token\":\"x\"}"]);
    let body = fixture.poll(&sid).unwrap();
    let (answer, event) = body.split_once('\x1e').unwrap();
    assert!(answer.starts_with("40/chat,{\"sid\":"), "{answer}");
    assert_eq!(event, "42/chat,[\"hello\",1, {\"a\": 2}]");
}

#[test]
fn a_namespace_that_is_not_accepted_is_refused_and_others_still_open() {
    let mut fixture = Fixture::new(false);
    let sid = fixture.open();
    fixture.post(&sid, "40/closed,\x1e40/open,");
    let body = fixture.poll(&sid).unwrap();
    assert!(
        body.starts_with(
            "44/closed,{\"data\":{\"code\":\"bad_request\"},\"message\":\"Invalid namespace\"}\x1e40/open,"
        ),
        "{body}"
    );
    assert_eq!(fixture.handler.calls(), ["connect /open -"]);
}

#[test]
fn events_are_handled_and_acked_in_order() {
    let (mut fixture, sid) = Fixture::connected();
    fixture.post(&sid, "42[\"echo\",1]\x1e427[\"echo\", {\"b\" : []}]\x1e42[\"echo\"]");
    assert_eq!(fixture.poll(&sid).unwrap(), "42[\"back\",1]\x1e437[{\"b\" : []}]\x1e42[\"back\"]");
    assert_eq!(fixture.handler.calls(), ["echo [1]", "echo [{\"b\" : []}]", "echo []"]);
}

#[test]
fn attachments_are_received_and_sent_with_their_event() {
    let (mut fixture, sid) = Fixture::connected();
    let place = "{\"_placeholder\":true,\"num\":0}";
    fixture.post(&sid, &format!("451-[\"echo\",{place}]\x1ebAQID\x1e451-9[\"echo\",{place}]\x1ebBAUG"));
    assert_eq!(fixture.poll(&sid).unwrap(), format!("451-[\"back\",{place}]\x1ebAQID\x1e461-9[{place}]\x1ebBAUG"));
}

#[test]
fn an_unknown_event_is_refused_as_unhandled() {
    let (mut fixture, sid) = Fixture::connected();
    fixture.post(&sid, "421[\"what\"]\x1e42[\"what\"]\x1e42[\"echo\"]");
    let body = fixture.poll(&sid).unwrap();
    let (answer, rest) = body.split_once('\x1e').unwrap();
    assert!(answer.starts_with("431[{") && answer.contains("\"code\":\"unhandled_event\""), "{answer}");
    assert_eq!(rest, "42[\"back\"]");
    fixture.gateway.turn(fixture.now);
    assert_eq!(fixture.gateway.env.context.metrics.rejected.of(RejectReason::Unhandled).get(), 2);
}

#[test]
fn built_in_events_never_reach_the_handler() {
    let (mut fixture, sid) = Fixture::connected();
    fixture.post(&sid, "421[\"room:leave\",{\"room\":\"a\"}]");
    assert_eq!(fixture.poll(&sid).unwrap(), "431[{\"ok\":true}]");
    assert!(fixture.handler.calls().is_empty());
}

#[test]
fn an_ack_reaches_its_own_socket_when_sent_through_another() {
    let mut fixture = Fixture::new(false);
    let (requester, other) = (fixture.connect(), fixture.connect());
    fixture.post(&requester, "421[\"keep\"]");
    fixture.post(&other, "42[\"answer kept\",5]");
    assert_eq!(fixture.poll(&other), None);
    assert_eq!(fixture.poll(&requester).unwrap(), "431[5]");
}

#[test]
fn an_invalid_event_is_not_sent() {
    let (mut fixture, sid) = Fixture::connected();
    fixture.post(&sid, "42[\"mistakes\"]");
    assert!(fixture.is_open(&sid));
    assert_eq!(fixture.poll(&sid), None);
}

#[test]
fn the_handler_gets_the_disconnect_reason() {
    let (mut fixture, sid) = Fixture::connected();
    fixture.post(&sid, "40/chat\x1e41/chat");
    assert_eq!(fixture.handler.calls(), ["connect /chat -", "disconnect /chat Left"]);
    fixture.post(&sid, "1");
    fixture.gateway.turn(fixture.now);
    assert_eq!(fixture.handler.calls(), ["disconnect / Closed(ClientClose)"]);
}

#[test]
fn a_panic_in_the_handler_closes_that_connection_and_no_other() {
    let mut fixture = Fixture::new(false);
    let (careful, clumsy, wrong) = (fixture.connect(), fixture.connect(), fixture.connect());
    fixture.post(&clumsy, "421[\"panic\"]\x1e42[\"echo\"]");
    fixture.post(&wrong, "40/panic\x1e42[\"echo\"]");
    for sid in [clumsy, wrong] {
        assert_eq!(fixture.poll(&sid).as_deref(), Some("1"));
        assert!(!fixture.is_open(&sid));
    }
    let ends = "disconnect / Closed(ServerClose)";
    assert_eq!(fixture.handler.calls(), ["panic []", ends, ends]);
    fixture.post(&careful, "40/panics-at-the-end\x1e41/panics-at-the-end\x1e42[\"echo\"]");
    assert!(fixture.poll(&careful).unwrap().ends_with("42[\"back\"]"));
}

#[test]
fn the_engine_io_layer_echoes_raw_messages_without_a_namespace() {
    let mut fixture = Fixture::new(true);
    let sid = fixture.open();
    fixture.post(&sid, "440\x1e4quiet\x1ebAQID");
    assert_eq!(fixture.poll(&sid).unwrap(), "440\x1ebAQID");
    fixture.now += Duration::from_secs(2);
    fixture.gateway.turn(fixture.now);
    assert!(fixture.is_open(&sid));
    assert!(fixture.handler.calls().is_empty());
}

#[test]
fn a_connection_that_joins_no_namespace_in_time_is_closed() {
    let mut fixture = Fixture::new(false);
    let sid = fixture.open();
    fixture.now += Duration::from_secs(2);
    fixture.gateway.turn(fixture.now);
    fixture.poll(&sid);
    assert!(!fixture.is_open(&sid));
}

#[test]
fn nothing_is_handled_after_a_protocol_violation() {
    let (mut fixture, sid) = Fixture::connected();
    fixture.post(&sid, "42[\"echo\",1]\x1e4abc\x1e42[\"echo\",2]");
    assert_eq!(fixture.poll(&sid).unwrap(), "42[\"back\",1]");
    assert_eq!(fixture.poll(&sid).unwrap(), "1");
    assert_eq!(fixture.handler.calls(), ["echo [1]", "disconnect / Closed(ParseError)"]);
}

#[test]
fn a_pending_ack_completes_once_or_times_out() {
    let (mut fixture, sid) = Fixture::connected();
    fixture.post(&sid, "42[\"ask\",1]");
    assert_eq!(fixture.poll(&sid).unwrap(), "420[\"q\",1]");
    fixture.handler.calls();
    fixture.post(&sid, "437[1]\x1e430[5]\x1e430[6]");
    assert_eq!(fixture.handler.calls(), ["answer Ok(\"[5]\") true"]);
    fixture.post(&sid, "42[\"ask\"]\x1e42[\"echo\"]");
    assert_eq!(fixture.poll(&sid).unwrap(), "421[\"q\"]\x1e42[\"back\"]");
    fixture.handler.calls();
    assert!(fixture.gateway.poll_timeout().unwrap() <= fixture.now + Duration::from_secs(1));
    fixture.now += Duration::from_secs(1);
    fixture.gateway.turn(fixture.now);
    assert_eq!(fixture.handler.calls(), ["answer Err(Timeout) true"]);
    fixture.post(&sid, "431[7]");
    assert!(fixture.handler.calls().is_empty());
}

#[test]
fn a_disconnect_fails_the_pending_acks() {
    let (mut fixture, sid) = Fixture::connected();
    fixture.post(&sid, "42[\"join\"]");
    fixture.gateway.turn(fixture.now);
    fixture.post(&sid, "42[\"ask\"]\x1e1");
    let gone = ["ask []", "disconnect / Closed(ClientClose)", "from [\"a\"]", "answer Err(Gone) false"];
    assert_eq!(fixture.handler.calls()[1..], gone);
}

#[test]
fn pending_acks_are_limited_per_connection() {
    let (mut fixture, sid) = Fixture::connected();
    fixture.post(&sid, "42[\"ask much\"]");
    fixture.handler.calls();
    assert!(fixture.poll(&sid).unwrap().starts_with("420[\"q\"]\x1e421[\"q\"]\x1e"));
    fixture.post(&sid, "43255[]\x1e42[\"ask\"]");
    assert_eq!(fixture.handler.calls(), ["answer Ok(\"[]\") true", "ask []"]);
}

#[test]
fn pending_requests_are_limited_including_repeated_joins() {
    let (mut fixture, sid) = Fixture::connected();
    fixture.post(&sid, "42[\"join\"]");
    fixture.gateway.turn(fixture.now);
    fixture.handler.calls();
    fixture.post(&sid, "42[\"join much\"]");
    fixture.gateway.turn(fixture.now);
    let calls = fixture.handler.calls();
    assert_eq!((calls.len(), calls[1].as_str()), (2, "overloaded"));
    fixture.post(&sid, "421[\"room:join\",{\"room\":\"a\"}]");
    assert!(
        fixture.poll(&sid).unwrap().starts_with("431[{\"ok\":true"),
        "completed requests no longer count toward the limit"
    );
}

#[test]
fn late_input_is_refused_with_a_retry_delay_and_has_no_effect() {
    let (mut fixture, sid) = Fixture::connected();
    let publish = r#"421["room:publish",{"room":"a","event":"x"}]"#;
    fixture.gateway.pending.set_late(true);
    fixture.post(&sid, publish);
    let refused = fixture.poll(&sid).unwrap();
    assert!(refused.contains(r#""code":"overloaded""#) && refused.contains(r#""retry_ms":1000"#), "{refused}");
    fixture.gateway.pending.set_late(false);
    fixture.post(&sid, publish);
    let taken = fixture.poll(&sid).unwrap();
    assert!(taken.contains(r#""ok":true"#) && taken.contains(r#""offset":1"#), "{taken}");
}

#[test]
fn a_publish_to_several_rooms_has_one_outcome() {
    let (mut fixture, sid) = Fixture::connected();
    fixture.post(&sid, "42[\"publish to two\",1]");
    fixture.gateway.turn(fixture.now);
    assert_eq!(fixture.handler.calls(), ["publish to two [1]", "None"]);
    assert!(fixture.gateway.pending.is_empty());
}

#[test]
fn invalid_rooms_are_reported_to_the_handler() {
    let (mut fixture, sid) = Fixture::connected();
    fixture.post(&sid, "42[\"wrong rooms\"]");
    assert!(fixture.is_open(&sid), "no assertion of the handler failed");
}

#[test]
fn emitted_events_arrive_before_a_server_side_disconnect() {
    let (mut fixture, sid) = Fixture::connected();
    fixture.post(&sid, "42[\"leave and speak\",1]");
    assert_eq!(fixture.poll(&sid).unwrap(), "42[\"last\",1]\x1e41");
    assert_eq!(fixture.handler.calls()[1..], ["disconnect / Dismissed"]);
    fixture.post(&sid, "40");
    assert!(fixture.poll(&sid).unwrap().starts_with("40{"), "the connection stays open");
}
