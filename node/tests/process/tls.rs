//! Tests of TLS on the client port, against a real node process and with clients that verify certificates.
//!
//! Plain-text clients are refused with an explanation. Reloading the certificate does not affect open connections, and
//! an unusable certificate is ignored.

use std::{
    fs,
    io::{Read, Write},
    net::TcpStream,
    os::unix::fs::{PermissionsExt, symlink},
    path::Path,
    sync::Arc,
};

use crate::support::{
    metric,
    node::Node,
    rejected, until,
    wire::{Connection, Frame, WebSocket, exchange, get, socket},
};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, StreamOwned, SupportedProtocolVersion, crypto::ring, version,
};
use rustls_pki_types::{CertificateDer, ServerName};
use tempfile::TempDir;

/// The number of clients that are connected while the certificate changes.
const CLIENTS: usize = 50;
const POLLING: &str = "EIO=4&transport=polling";

type Certificate = CertificateDer<'static>;
type TlsStream = StreamOwned<ClientConnection, TcpStream>;
type Versions<'a> = &'a [&'static SupportedProtocolVersion];

/// A directory laid out like a Kubernetes secret mount: the files are symlinks into a directory that is swapped
/// atomically.
struct Secret {
    dir: TempDir,
    versions: u32,
}

impl Secret {
    fn new() -> (Secret, Certificate) {
        let dir = tempfile::tempdir().unwrap();
        let mut secret = Secret { dir, versions: 0 };
        let cert = secret.renew();
        for name in ["tls.crt", "tls.key"] {
            symlink(format!("..data/{name}"), secret.dir.path().join(name)).unwrap();
        }
        (secret, cert)
    }

    /// Installs a new certificate and key, and returns the certificate.
    fn renew(&mut self) -> Certificate {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        self.swap(&made.cert.pem(), &made.signing_key.serialize_pem());
        made.cert.der().clone()
    }

    fn swap(&mut self, cert: &str, key: &str) {
        self.versions += 1;
        let version = format!("v{}", self.versions);
        let folder = self.dir.path().join(&version);
        fs::create_dir(&folder).unwrap();
        fs::write(folder.join("tls.crt"), cert).unwrap();
        fs::write(folder.join("tls.key"), key).unwrap();
        symlink(&version, self.dir.path().join("..new")).unwrap();
        fs::rename(self.dir.path().join("..new"), self.dir.path().join("..data")).unwrap();
    }

    fn start_with(&self, settings: &[(&str, &str)]) -> Node {
        let file = |name: &str| self.dir.path().join(name).to_str().unwrap().to_owned();
        let (cert, key) = (file("tls.crt"), file("tls.key"));
        let files = [("STARLING_SERVER__TLS__CERT", cert.as_str()), ("STARLING_SERVER__TLS__KEY", &key)];
        Node::start_with(&[&files, settings].concat())
    }
}

/// Opens a TLS connection that trusts only this certificate; `None` if the handshake fails.
fn dial(node: &Node, trusted: &Certificate, versions: Versions<'_>) -> Option<TlsStream> {
    handshake(socket(node.clients).unwrap(), trusted, versions)
}

fn handshake(mut tcp: TcpStream, trusted: &Certificate, versions: Versions<'_>) -> Option<TlsStream> {
    let mut roots = RootCertStore::empty();
    roots.add(trusted.clone()).unwrap();
    #[expect(deprecated, reason = "the server uses ring")]
    let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let config = config.with_protocol_versions(versions).unwrap();
    let config = config.with_root_certificates(roots).with_no_client_auth();
    let name = ServerName::try_from("localhost").unwrap();
    let mut client = ClientConnection::new(Arc::new(config), name).unwrap();
    while client.is_handshaking() {
        client.complete_io(&mut tcp).ok()?;
    }
    Some(StreamOwned::new(client, tcp))
}

fn open(node: &Node, trusted: &Certificate) -> Connection {
    Connection::over(dial(node, trusted, rustls::ALL_VERSIONS).expect("a TLS connection"))
}

#[test]
fn polling_and_websockets_go_through_tls_of_both_versions() {
    let (secret, cert) = Secret::new();
    let node = secret.start_with(&[]);
    for version in [&version::TLS12, &version::TLS13] {
        let stream = dial(&node, &cert, &[version]).expect("a handshake");
        assert_eq!(stream.conn.protocol_version(), Some(version.version));
        let mut connection = Connection::over(stream);
        connection.send(&get(POLLING));
        assert_eq!(connection.response().unwrap().status, 200);
        let stream = dial(&node, &cert, &[version]).expect("a handshake");
        let mut socket = WebSocket::connected_over(Connection::over(stream));
        socket.text(r#"420["room:join",{"room":"r"}]"#);
        let Frame::Text(ack) = socket.packet() else { panic!("no ack") };
        assert!(ack.starts_with("430[{\"ok\":true"), "{ack}");
    }
    node.stop().unwrap();
}

#[test]
fn the_proxy_protocol_header_precedes_the_tls_handshake() {
    let (secret, cert) = Secret::new();
    let trust = ("STARLING_SERVER__TRUSTED_PROXIES", "127.0.0.1");
    let node = secret.start_with(&[("STARLING_SERVER__PROXY_PROTOCOL", "true"), trust]);
    let mut tcp = socket(node.clients).unwrap();
    tcp.write_all(b"PROXY TCP4 192.0.2.1 10.0.0.9 4711 3000\r\n").unwrap();
    let stream = handshake(tcp, &cert, rustls::ALL_VERSIONS).expect("a handshake");
    WebSocket::connected_over(Connection::over(stream));
    assert!(dial(&node, &cert, rustls::ALL_VERSIONS).is_none(), "a connection without a PROXY header must fail");
    until("its count", || rejected(&node, "proxy_protocol") == 1.0);
    node.stop().unwrap();
}

#[test]
fn plain_http_gets_an_explanation_and_a_slow_handshake_times_out() {
    let (secret, cert) = Secret::new();
    let node = secret.start_with(&[]);
    let response = exchange(node.clients, &get(POLLING)).expect("an answer in plain text");
    assert_eq!(response.status, 400);
    assert!(response.body.contains("https://"), "{}", response.body);
    until("its count", || rejected(&node, "tls") == 1.0);

    let mut slow = socket(node.clients).unwrap();
    slow.write_all(&[22, 3, 1]).unwrap();
    // The node closes the connection first, because its handshake timeout is shorter than this socket's read timeout.
    assert_eq!(slow.read(&mut [0; 16]).expect("the node must close an incomplete handshake"), 0);
    until("its count", || rejected(&node, "tls") == 2.0);
    open(&node, &cert);
    node.stop().unwrap();
}

#[test]
fn a_certificate_reload_keeps_connections_and_an_unusable_one_is_ignored() {
    let (mut secret, old) = Secret::new();
    let node = secret.start_with(&[]);
    let mut clients: Vec<WebSocket> = (0..CLIENTS).map(|_| WebSocket::connected_over(open(&node, &old))).collect();
    for client in &mut clients {
        client.text(r#"420["room:join",{"room":"r"}]"#);
        assert!(matches!(client.packet(), Frame::Text(ack) if ack.contains("\"ok\":true")));
    }
    let expiry = metric(&node, "starling_tls_certificate_expiry_seconds");
    assert!(expiry > 1.7e9, "{expiry}");

    let new = secret.renew();
    until("the new certificate", || reloads(&node, "replaced") == 1.0);
    assert!(dial(&node, &old, rustls::ALL_VERSIONS).is_none(), "the old certificate is still served");
    let mut publisher = WebSocket::connected_over(open(&node, &new));

    secret.swap("no certificate", "no key");
    until("a refusal", || reloads(&node, "refused") == 1.0);
    let other = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let kept = fs::read_to_string(secret.dir.path().join("v2/tls.crt")).unwrap();
    secret.swap(&kept, &other.signing_key.serialize_pem());
    until("a refusal of a key of another certificate", || reloads(&node, "refused") == 2.0);
    open(&node, &new);

    publisher.text(r#"421["room:publish",{"room":"r","event":"e","args":[1]}]"#);
    assert!(matches!(publisher.packet(), Frame::Text(ack) if ack.contains("\"ok\":true")));
    for client in &mut clients {
        assert_eq!(client.packet(), Frame::Text(r#"42["e",1]"#.to_owned()));
    }
    assert_eq!(metric(&node, r#"starling_connections_closed_total{reason="transport_error"}"#), 0.0);
    node.stop().unwrap();
}

fn reloads(node: &Node, result: &str) -> f64 {
    metric(node, &format!("starling_tls_reloads_total{{result=\"{result}\"}}"))
}

#[test]
fn a_laggard_behind_tls_misses_nothing() {
    let (secret, cert) = Secret::new();
    let node = secret.start_with(&[]);
    let mut laggard = WebSocket::connected_over(open(&node, &cert));
    laggard.text(r#"420["room:join",{"room":"r"}]"#);
    assert!(matches!(laggard.packet(), Frame::Text(ack) if ack.contains("\"ok\":true")));
    let mut publisher = WebSocket::connected_over(open(&node, &cert));
    let filler = "x".repeat(100_000);
    let mut n = 0;
    // Publish until the kernel buffer is full, which is far below the connection's queue limit.
    while metric(&node, "starling_lagging_members") == 0.0 {
        publisher.text(&format!(r#"421["room:publish",{{"room":"r","event":"e","args":[{n},"{filler}"]}}]"#));
        assert!(matches!(publisher.packet(), Frame::Text(ack) if ack.contains("\"ok\":true")));
        n += 1;
        assert!(n < 300, "the client never started lagging");
    }
    for expected in 0..n {
        let Frame::Text(event) = laggard.packet() else { panic!("disconnected before message {expected}") };
        assert!(event.starts_with(&format!(r#"42["e",{expected},"#)), "{}", &event[..30]);
    }
    until("an end of the lag", || metric(&node, "starling_lagging_members") == 0.0);
    node.stop().unwrap();
}

#[test]
fn unusable_certificate_files_fail_the_start_with_78_and_one_line() {
    let dir = tempfile::tempdir().unwrap();
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let other = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let write = |name: &str, text: &str| {
        let path = dir.path().join(name);
        fs::write(&path, text).unwrap();
        // A key file that others can read would add a warning line to the output.
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        path
    };
    let (cert, key) = (write("cert", &made.cert.pem()), write("key", &made.signing_key.serialize_pem()));
    let (wrong, empty) = (write("other", &other.signing_key.serialize_pem()), write("empty", ""));
    let start = |cert: &Path, key: &Path| {
        let mut command = crate::support::node::program();
        command.args(["--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0"]).current_dir(dir.path());
        command.env("STARLING_SERVER__TLS__CERT", cert).env("STARLING_SERVER__TLS__KEY", key);
        let output = command.output().unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };
    for (cert, key, what) in [
        (&empty, &key, "holds no certificate"),
        (&cert, &empty, "holds no private key"),
        (&cert, &wrong, "does not serve with"),
        (&key, &key, "holds no certificate"),
    ] {
        let (code, text) = start(cert, key);
        assert_eq!(code, Some(78), "{text}");
        assert!(text.contains("error[C023]") && text.contains(what) && text.lines().count() == 1, "{what}: {text}");
    }
}
