//! A canary: two well-behaved clients in one room, which run while the bad input is sent.
//!
//! One client publishes 20 messages a second. Each message must be acknowledged and must arrive once, in order.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use super::{row::Outcome, wire::WebSocket};

const INTERVAL: Duration = Duration::from_millis(50);
const MESSAGES_MIN: u64 = 20;

pub(crate) struct Canary {
    stop: Arc<AtomicBool>,
    publisher: JoinHandle<Outcome>,
    listener: JoinHandle<Outcome>,
}

impl Canary {
    pub(crate) fn start(to: SocketAddr) -> Canary {
        let stop = Arc::new(AtomicBool::new(false));
        let mut listener = WebSocket::connected(to);
        listener.text(r#"420["room:join",{"room":"canary"}]"#);
        listener.expect_text("an ack of the join", |ack| is_ok(ack, 0)).unwrap();
        let (end, sent) = (Arc::clone(&stop), Arc::new(AtomicU64::new(u64::MAX)));
        let total = Arc::clone(&sent);
        let publisher = thread::spawn(move || publish(WebSocket::connected(to), &end, &total));
        let listener = thread::spawn(move || listen(listener, &sent));
        Canary { stop, publisher, listener }
    }

    /// Stops both clients and returns the first failure, if any.
    pub(crate) fn stop(self) -> Outcome {
        self.stop.store(true, SeqCst);
        self.publisher.join().map_err(|_| "the publisher panicked".to_owned())??;
        self.listener.join().map_err(|_| "the listener panicked".to_owned())?
    }
}

/// Publishes until `stop` is set. Before the last message it stores the total in `sent` for the listener.
fn publish(mut socket: WebSocket, stop: &AtomicBool, sent: &AtomicU64) -> Outcome {
    let mut n = 0;
    loop {
        let last = stop.load(SeqCst) && n >= MESSAGES_MIN;
        if last {
            sent.store(n + 1, SeqCst);
        }
        let publish = format!(r#"42{n}["room:publish",{{"room":"canary","event":"tick","args":[{n}]}}]"#);
        socket.text(&publish);
        socket.expect_text(&format!("an ack of message {n}"), |ack| is_ok(ack, n))?;
        if last {
            return Ok(());
        }
        n += 1;
        thread::sleep(INTERVAL);
    }
}

fn listen(mut socket: WebSocket, sent: &AtomicU64) -> Outcome {
    let mut n = 0;
    while n < sent.load(SeqCst) {
        socket.expect_text(&format!("message {n}"), |event| event == format!(r#"42["tick",{n}]"#))?;
        n += 1;
    }
    Ok(())
}

/// Whether `packet` is a successful ack of a built-in event with this id.
pub(crate) fn is_ok(packet: &str, id: u64) -> bool {
    packet.starts_with(&format!("43{id}[")) && packet.contains(r#""ok":true"#)
}
