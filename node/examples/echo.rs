//! An echo server with an embedded node on 127.0.0.1:3000. The official protocol test suites run against it.
//!
//! With `--engine` it echoes bare Engine.IO messages on `/engine.io/`. Otherwise it serves Socket.IO on `/` and
//! `/custom`. It uses one shard, because the suites expect requests on different TCP connections to be served in the
//! order sent. `--large` and a port number are for the Autobahn WebSocket cases, which send 16 MiB at once, use
//! compression and do not answer heartbeats.

use std::time::Duration;

use starling::{
    app,
    config::{HostInfo, NodeConfig, Size, Sources},
    handler::{Ack, Admission, Args, Event, Handled, Handler, Handshake, Layer, Message, Refused, Socket},
};

/// The environment overrides for the test suites. With no configuration file and a loopback address, the node runs in
/// development mode and allows every origin and namespace.
const SETTINGS: [(&str, &str); 6] = [
    ("STARLING_SERVER__SHARDS", "1"),
    ("STARLING_SOCKETIO__PING_INTERVAL", "300ms"),
    ("STARLING_SOCKETIO__PING_TIMEOUT", "200ms"),
    ("STARLING_SOCKETIO__CONNECT_TIMEOUT", "1s"),
    ("STARLING_STORE__KIND", "memory"),
    ("STARLING_LOG__FILTER", "warn"),
];

const COMPRESSION: [(&str, &str); 2] =
    [("STARLING_COMPRESSION__ENABLED", "true"), ("STARLING_COMPRESSION__THRESHOLD", "64")];

struct Echo(Layer);

impl Handler for Echo {
    fn layer(&self) -> Layer {
        self.0
    }

    /// Refuses unknown namespaces here instead of in `accepts`, whose refusal includes a code. The test suite compares
    /// the refusal byte for byte.
    fn admit(&self, client: &Handshake<'_>) -> Admission {
        match client.namespace {
            "/" | "/custom" => client.identity().into(),
            _ => Admission::Refuse(Refused::bad_request("Invalid namespace").without_data()),
        }
    }

    fn on_connect(&self, socket: &mut Socket<'_>, auth: Option<&str>) {
        // The client's `auth` is valid JSON, so it can be echoed as it is.
        let _ = socket.emit("auth", &Args::text(format!("[{}]", auth.unwrap_or("{}"))));
    }

    fn on_event(&self, socket: &mut Socket<'_>, event: &Event<'_>, ack: Option<Ack>) -> Handled {
        let result = match (event.name(), ack) {
            ("message", _) => socket.emit("message-back", &event.args()),
            ("message-with-ack", Some(ack)) => socket.ack(ack, &event.args()),
            (_, ack) => return Handled::No(ack),
        };
        result.map_or_else(|_| Handled::No(None), |()| Handled::Yes)
    }

    fn on_message(&self, message: Message) -> Option<Message> {
        Some(message)
    }
}

fn main() -> anyhow::Result<()> {
    let large = std::env::args().any(|argument| argument == "--large");
    let settings = SETTINGS.iter().chain(COMPRESSION.iter().filter(|_| large));
    let environment = settings.map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
    let facts = HostInfo { host_name: "echo".to_owned(), cores: 1 };
    let loaded = NodeConfig::load(&Sources { file: None, environment, flags: Vec::new(), facts }, "");
    let mut config = loaded.map_err(|problems| anyhow::anyhow!("{problems:?}"))?;
    let engine = std::env::args().any(|argument| argument == "--engine");
    if engine {
        config.socketio.path = "/engine.io/".to_owned();
    }
    if large {
        config.socketio.max_payload = Size(17 << 20);
        config.limits.queue_bytes = Size(64 << 20);
        // Autobahn sends 4 MiB in fragments of 64 bytes.
        config.limits.fragments = 1 << 17;
        config.socketio.ping_interval = Duration::from_secs(600);
    }
    if let Some(port) = std::env::args().find_map(|argument| argument.parse().ok()) {
        config.server.listen.set_port(port);
        config.server.admin_listen.set_port(0);
    }
    app::serve_with(config, Echo(if engine { Layer::EngineIo } else { Layer::SocketIo }))
}
