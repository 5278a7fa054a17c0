//! Thousands of WebSocket clients on one thread, which join `/` and answer heartbeats.
//!
//! Invariants: every wait has a timeout; an unexpected or missing packet is an error.

use crate::clock;
use anyhow::{Context, Result, bail, ensure};
use socket2::{Domain, Socket, Type};
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;
use tungstenite::{Error, Message, WebSocket, protocol::WebSocketConfig};

/// The number of loopback source addresses, so that none runs out of ports.
const SOURCES: u32 = 16;
const READ_TIMEOUT: Duration = Duration::from_secs(20);
const SWEEP: Duration = Duration::from_secs(1);
/// The read buffer size. The server sends far less before a client is idle.
const READ_BYTES: usize = 512;

/// A set of connected idle clients.
pub(super) struct Clients(Vec<Client>);

struct Client {
    socket: WebSocket<TcpStream>,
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
            ensure!(start.elapsed() <= limit, "{waiting} clients had no heartbeat within {} s", limit.as_secs());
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
        let url = format!("ws://{to}/socket.io/?EIO=4&transport=websocket");
        let config = WebSocketConfig::default().read_buffer_size(READ_BYTES);
        let (socket, _) = tungstenite::client::client_with_config(url, stream, Some(config))?;
        let mut client = Client { socket, answered: false };
        client.expect("0{")?;
        client.socket.send(Message::text("40"))?;
        client.expect("40{")?;
        client.socket.get_ref().set_nonblocking(true)?;
        Ok(client)
    }

    /// Reads a packet, which must begin with `start`.
    fn expect(&mut self, start: &str) -> Result<()> {
        let text = self.socket.read().context("cannot read from the server")?.into_text()?;
        ensure!(text.starts_with(start), "expected {start:?}, received {text:?}");
        Ok(())
    }

    /// Answers a heartbeat, if there is one.
    fn answer(&mut self) -> Result<()> {
        match self.socket.read() {
            Ok(Message::Text(text)) if text == "2" => self.answered = true,
            Ok(other) => bail!("received {other:?} while idle"),
            Err(Error::Io(error)) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            Err(error) => return Err(error.into()),
        }
        Ok(self.socket.send(Message::text("3"))?)
    }
}
