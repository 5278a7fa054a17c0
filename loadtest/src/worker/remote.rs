//! Remote workers: the listener behind `loadtest worker --listen`, and the coordinator's side of `--workers`.
//!
//! The listener authenticates a coordinator with an HMAC challenge, so the shared key is never transmitted. Only then
//! does it spawn a worker process, with the connection as its stdin and stdout; the worker behaves as if it were local.
//! Before the first command, the coordinator measures the clock offset and reports its uncertainty.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::Context as _;
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;

use super::messages::{WorkerCommand, WorkerEvent};
use crate::util::clock;

/// Minimum length of the shared key.
const KEY_BYTES_MIN: usize = 16;
/// Length of the random HMAC challenge.
const CHALLENGE_BYTES: usize = 32;
/// The listener's reply to successful authentication.
const AUTHENTICATED: &[u8] = b"welcome\n";
/// Timeout for connecting and for each handshake message.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of clock probes; the one with the shortest round trip is used.
const CLOCK_PROBES: usize = 20;

/// Arguments of `worker`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct WorkerArgs {
    /// Accept remote coordinators on this address. Without it, serve one coordinator over stdin and stdout.
    #[arg(long, value_name = "ADDR", requires = "key_file")]
    listen: Option<SocketAddr>,
    /// File containing the key shared with the coordinator, at least 16 bytes.
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
}

/// A connection to a worker that is ready for its setup.
#[derive(Debug)]
pub(crate) struct Remote {
    pub(crate) stream: TcpStream,
    /// The offset to add to the worker's clock to get the coordinator's.
    pub(crate) clock_offset_ns: i64,
    /// The uncertainty of the offset: half of the probe's round trip.
    pub(crate) clock_error_ns: u64,
}

impl WorkerArgs {
    /// The listen address and key, or `None` to serve over stdin and stdout.
    ///
    /// # Errors
    /// The key file cannot be read or the key is too short.
    pub(crate) fn listener(&self) -> anyhow::Result<Option<(SocketAddr, Vec<u8>)>> {
        match (&self.listen, &self.key_file) {
            (Some(address), Some(file)) => Ok(Some((*address, read_key(file)?))),
            _ => Ok(None),
        }
    }
}

/// Reads a key from a file, trimming surrounding white space.
///
/// # Errors
/// The file cannot be read or the key is too short.
pub(crate) fn read_key(file: &Path) -> anyhow::Result<Vec<u8>> {
    let bytes = std::fs::read(file).with_context(|| format!("cannot read the key in {}", file.display()))?;
    let key = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes).trim_ascii().to_vec();
    anyhow::ensure!(key.len() >= KEY_BYTES_MIN, "the key in {} is shorter than {KEY_BYTES_MIN} bytes", file.display());
    Ok(key)
}

/// Accepts coordinators until killed, and spawns a worker process for each.
pub(crate) fn serve(address: SocketAddr, key: &[u8]) -> anyhow::Result<()> {
    let listener = TcpListener::bind(address).with_context(|| format!("cannot listen on {address}"))?;
    print_line(&format!("waiting for coordinators on {}", listener.local_addr()?));
    for stream in listener.incoming() {
        let served = stream.map_err(anyhow::Error::from).and_then(|stream| start(stream, key));
        if let Err(error) = served {
            let _ = writeln!(std::io::stderr(), "refused: {error:#}");
        }
    }
    Ok(())
}

/// Prints a line to stdout. Unlike `println!`, it does not panic if stdout is closed.
fn print_line(text: &str) {
    let _ = writeln!(std::io::stdout(), "{text}");
}

fn start(mut stream: TcpStream, key: &[u8]) -> anyhow::Result<()> {
    let peer = stream.peer_addr()?;
    stream.set_read_timeout(Some(HANDSHAKE_TIMEOUT))?;
    stream.set_nodelay(true)?;
    let mut challenge = [0; CHALLENGE_BYTES];
    getrandom::fill(&mut challenge).map_err(|error| anyhow::anyhow!("cannot generate a random challenge: {error}"))?;
    stream.write_all(&challenge)?;
    let mut proof = [0; 32];
    stream.read_exact(&mut proof).with_context(|| format!("{peer} did not respond to the challenge"))?;
    let known = mac(key, &challenge)?.verify_slice(&proof);
    known.map_err(|_| anyhow::anyhow!("{peer} has another key"))?;
    stream.write_all(AUTHENTICATED)?;
    stream.set_read_timeout(None)?;
    let (stdin, stdout) = (OwnedFd::from(stream.try_clone()?), OwnedFd::from(stream));
    let program = std::env::current_exe()?;
    let mut child =
        Command::new(program).arg("worker").stdin(Stdio::from(stdin)).stdout(Stdio::from(stdout)).spawn()?;
    print_line(&format!("started a worker for {peer}"));
    // Reap the child on another thread, so that the next coordinator is not blocked.
    std::thread::spawn(move || child.wait());
    Ok(())
}

/// Connects to a remote worker, authenticates and measures the clock offset.
///
/// # Errors
/// The worker is unreachable or has a different key.
pub(crate) fn connect(address: SocketAddr, key: &[u8]) -> anyhow::Result<Remote> {
    let mut stream =
        TcpStream::connect_timeout(&address, HANDSHAKE_TIMEOUT).with_context(|| format!("no worker at {address}"))?;
    stream.set_read_timeout(Some(HANDSHAKE_TIMEOUT))?;
    stream.set_nodelay(true)?;
    let mut challenge = [0; CHALLENGE_BYTES];
    stream.read_exact(&mut challenge)?;
    stream.write_all(&mac(key, &challenge)?.finalize().into_bytes())?;
    let mut replies = BufReader::new(stream.try_clone()?);
    let mut reply = Vec::new();
    replies.read_until(b'\n', &mut reply)?;
    // Send nothing before this reply: a listener that closes with unread data would reset the connection.
    anyhow::ensure!(reply == AUTHENTICATED, "the worker at {address} refused: it has another key");
    let mut best = (0, u64::MAX);
    for _ in 0..CLOCK_PROBES {
        let sent_ns = clock::now_ns();
        stream.write_all(&[serde_json::to_vec(&WorkerCommand::Clock)?, b"\n".to_vec()].concat())?;
        let mut line = String::new();
        replies.read_line(&mut line)?;
        let now_ns = clock::now_ns();
        let WorkerEvent::Clock { at_ns } = serde_json::from_str(&line)? else {
            anyhow::bail!("{address} is not a loadtest worker")
        };
        let error_ns = (now_ns - sent_ns) / 2;
        if error_ns < best.1 {
            best = ((sent_ns + error_ns).cast_signed() - at_ns.cast_signed(), error_ns);
        }
    }
    stream.set_read_timeout(None)?;
    Ok(Remote { stream, clock_offset_ns: best.0, clock_error_ns: best.1 })
}

fn mac(key: &[u8], challenge: &[u8]) -> anyhow::Result<Hmac<Sha256>> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).map_err(|_| anyhow::anyhow!("invalid HMAC key"))?;
    mac.update(challenge);
    Ok(mac)
}
