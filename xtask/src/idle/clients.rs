//! Thousands of WebSocket clients on one thread, which join `/` and answer heartbeats.
//!
//! Invariants: every wait has a timeout; an unexpected or missing packet is an error.

use crate::clock;
use anyhow::{Context, Result, bail};
use protocol::engine::frame::{Opcode, next_frame, put_masked_text};
use socket2::{Domain, Socket, Type};
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

/// The number of loopback source addresses, so that none runs out of ports.
const SOURCES: u32 = 16;
const READ_TIMEOUT: Duration = Duration::from_secs(20);
const SWEEP: Duration = Duration::from_secs(1);
/// The read buffer size. The server sends far less before a client is idle.
const READ_BYTES: usize = 4096;
const MASK: [u8; 4] = [0; 4];

/// A set of connected idle clients.
pub(super) struct Clients(Vec<Client>);

struct Client {
    stream: TcpStream,
    /// Received bytes that do not form a complete frame yet.
    unread: Vec<u8>,
    answered: bool,
}

impl Clients {
    /// Connects the clients one after another, and meanwhile answers the heartbeats of those already connected.
    pub(super) fn open(to: SocketAddr, count: u32) -> Result<Clients> {
        let mut clients = Clients(Vec::new());
        let mut swept = clock::now();
        for number in 0..count {
            clients.0.push(Client::join(to, number).with_context(|| format!("client {number}"))?);
            if swept.elapsed() > SWEEP {
                clients.answer()?;
                swept = clock::now();
            }
        }
        Ok(clients)
    }

    /// Waits until every client has answered a heartbeat.
    pub(super) fn answer_one_heartbeat(&mut self, limit: Duration) -> Result<()> {
        let start = clock::now();
        loop {
            self.answer()?;
            let waiting = self.0.iter().filter(|client| !client.answered).count();
            if waiting == 0 {
                return Ok(());
            }
            if start.elapsed() > limit {
                bail!("{waiting} clients had no heartbeat within {} s", limit.as_secs());
            }
            std::thread::sleep(SWEEP);
        }
    }

    /// Answers every heartbeat that has arrived.
    fn answer(&mut self) -> Result<()> {
        let mut clients = self.0.iter_mut().enumerate();
        clients.try_for_each(|(number, client)| client.answer().with_context(|| format!("client {number}")))
    }
}

impl Client {
    fn join(to: SocketAddr, number: u32) -> Result<Client> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        let from = Ipv4Addr::from(u32::from(Ipv4Addr::LOCALHOST) + number % SOURCES);
        socket.bind(&SocketAddr::from((from, 0)).into())?;
        socket.connect(&to.into()).context("cannot connect")?;
        let stream = TcpStream::from(socket);
        stream.set_read_timeout(Some(READ_TIMEOUT))?;
        let mut client = Client { stream, unread: Vec::new(), answered: false };
        write!(
            client.stream,
            "GET /socket.io/?EIO=4&transport=websocket HTTP/1.1\r\nHost: {to}\r\nConnection: Upgrade\r\n\
             Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
        )?;
        client.expect("HTTP/1.1 101", |unread| {
            let end = unread.windows(4).position(|bytes| bytes == b"\r\n\r\n")? + 4;
            Some(String::from_utf8_lossy(&unread.drain(..end).collect::<Vec<u8>>()).into_owned())
        })?;
        client.expect("0{", next_text)?;
        client.send("40")?;
        client.expect("40{", next_text)?;
        client.unread = Vec::new();
        client.stream.set_nonblocking(true)?;
        Ok(client)
    }

    /// Reads until `take` extracts a text, which must begin with `start`.
    fn expect(&mut self, start: &str, take: impl Fn(&mut Vec<u8>) -> Option<String>) -> Result<()> {
        loop {
            match take(&mut self.unread) {
                Some(text) if text.starts_with(start) => return Ok(()),
                Some(text) => bail!("expected {start:?}, received {text:?}"),
                None => self.read().context("cannot read from the server")?,
            }
        }
    }

    /// Answers a heartbeat, if there is one.
    fn answer(&mut self) -> Result<()> {
        match self.read() {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            Err(error) => return Err(error.into()),
        }
        while let Some(text) = next_text(&mut self.unread) {
            if text != "2" {
                bail!("received {text:?} while idle");
            }
            self.send("3")?;
            self.answered = true;
        }
        Ok(())
    }

    fn read(&mut self) -> std::io::Result<()> {
        let mut bytes = [0; READ_BYTES];
        let read = self.stream.read(&mut bytes)?;
        if read == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        self.unread.extend_from_slice(&bytes[..read]);
        Ok(())
    }

    fn send(&mut self, text: &str) -> Result<()> {
        let mut frame = Vec::new();
        put_masked_text(&mut frame, &[text.as_bytes()], MASK);
        Ok(self.stream.write_all(&frame)?)
    }
}

/// Removes the next complete frame and returns its text. An invalid or non-text frame yields an empty string, which no
/// caller accepts.
fn next_text(unread: &mut Vec<u8>) -> Option<String> {
    let (opcode, payload, end) = match next_frame(unread) {
        Ok(frame) => frame?,
        Err(_) => return Some(String::new()),
    };
    let text =
        if opcode == Opcode::Text { String::from_utf8_lossy(&unread[payload]).into_owned() } else { String::new() };
    unread.drain(..end);
    Some(text)
}
