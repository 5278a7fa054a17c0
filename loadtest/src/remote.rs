//! Workers on other machines: `loadtest worker --listen` there, `--workers` here.
//!
//! Whoever connects is asked to prove that it holds the same key; then a worker process is started whose stdin and stdout are the
//! connection itself, so that a worker does not know where it is.
//!
//! Invariants: nothing is started for who does not know the key, and the key itself never travels; the clocks of two
//! machines are compared before the first order, and how well they are known is said.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::Context as _;
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;

use crate::clock;
use crate::wire::{Notice, Order};

/// Fewer bytes are no key.
const KEY_BYTES_MIN: usize = 16;
/// Bytes of the number that a proof is made of.
const CHALLENGE_BYTES: usize = 32;
/// What a worker says once the proof is good.
const WELCOME: &[u8] = b"welcome\n";
/// How long the other side may take to prove or to say anything.
const PATIENCE: Duration = Duration::from_secs(5);
/// Questions for the time; the quickest answer counts.
const CLOCK_QUESTIONS: usize = 20;

/// How to wait for coordinators.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct WorkerArgs {
    /// Serve coordinators on other machines from this address; without it, one over stdin and stdout.
    #[arg(long, value_name = "ADDR", requires = "key_file")]
    listen: Option<SocketAddr>,
    /// A file with the key that both sides must have, at least 16 bytes.
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
}

/// A connection to a worker that is ready for its setup.
#[derive(Debug)]
pub(crate) struct Remote {
    pub(crate) stream: TcpStream,
    /// What to add to its clock to have ours.
    pub(crate) clock_offset_ns: i64,
    /// By how much that may be wrong.
    pub(crate) clock_error_ns: u64,
}

impl WorkerArgs {
    /// Where and with which key to wait; nothing means stdin and stdout.
    ///
    /// # Errors
    /// The key cannot be read or is none.
    pub(crate) fn listener(&self) -> anyhow::Result<Option<(SocketAddr, Vec<u8>)>> {
        match (&self.listen, &self.key_file) {
            (Some(address), Some(file)) => Ok(Some((*address, read_key(file)?))),
            _ => Ok(None),
        }
    }
}

/// Reads the key of a file, without the white space around it.
///
/// # Errors
/// The file cannot be read or holds too little.
pub(crate) fn read_key(file: &Path) -> anyhow::Result<Vec<u8>> {
    let bytes = std::fs::read(file).with_context(|| format!("cannot read the key in {}", file.display()))?;
    let key = bytes.strip_prefix(crate::input::BOM.as_bytes()).unwrap_or(&bytes).trim_ascii().to_vec();
    anyhow::ensure!(key.len() >= KEY_BYTES_MIN, "{} holds no key of at least {KEY_BYTES_MIN} bytes", file.display());
    Ok(key)
}

/// Serves coordinators until killed: a process for each.
///
/// # Errors
/// The address cannot be had.
pub(crate) fn serve(address: SocketAddr, key: &[u8]) -> anyhow::Result<()> {
    let listener = TcpListener::bind(address).with_context(|| format!("cannot listen on {address}"))?;
    say(&format!("waiting for coordinators on {}", listener.local_addr()?));
    for stream in listener.incoming() {
        let served = stream.map_err(anyhow::Error::from).and_then(|stream| start(stream, key));
        if let Err(error) = served {
            let _ = writeln!(std::io::stderr(), "refused: {error:#}");
        }
    }
    Ok(())
}

/// Tells whoever still listens.
fn say(text: &str) {
    let _ = writeln!(std::io::stdout(), "{text}");
}

fn start(mut stream: TcpStream, key: &[u8]) -> anyhow::Result<()> {
    let peer = stream.peer_addr()?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.set_nodelay(true)?;
    let mut challenge = [0; CHALLENGE_BYTES];
    getrandom::fill(&mut challenge).map_err(|error| anyhow::anyhow!("no randomness: {error}"))?;
    stream.write_all(&challenge)?;
    let mut proof = [0; 32];
    stream.read_exact(&mut proof).with_context(|| format!("{peer} proved nothing"))?;
    let known = mac(key, &challenge)?.verify_slice(&proof);
    known.map_err(|_| anyhow::anyhow!("{peer} has another key"))?;
    stream.write_all(WELCOME)?;
    stream.set_read_timeout(None)?;
    let (stdin, stdout) = (OwnedFd::from(stream.try_clone()?), OwnedFd::from(stream));
    let program = std::env::current_exe()?;
    let mut child =
        Command::new(program).arg("worker").stdin(Stdio::from(stdin)).stdout(Stdio::from(stdout)).spawn()?;
    say(&format!("{peer} has a worker"));
    // Waited for elsewhere, so that the next coordinator need not.
    std::thread::spawn(move || child.wait());
    Ok(())
}

/// Connects to a worker, proves the key and compares clocks.
///
/// # Errors
/// Nobody is there, or the keys differ.
pub(crate) fn connect(address: SocketAddr, key: &[u8]) -> anyhow::Result<Remote> {
    let mut stream =
        TcpStream::connect_timeout(&address, PATIENCE).with_context(|| format!("no worker at {address}"))?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.set_nodelay(true)?;
    let mut challenge = [0; CHALLENGE_BYTES];
    stream.read_exact(&mut challenge)?;
    stream.write_all(&mac(key, &challenge)?.finalize().into_bytes())?;
    let mut answers = BufReader::new(stream.try_clone()?);
    let mut welcome = Vec::new();
    answers.read_until(b'\n', &mut welcome)?;
    // Nothing is asked before: what a refusing worker has not read would cut its end short.
    anyhow::ensure!(welcome == WELCOME, "the worker at {address} refused: it has another key");
    let mut best = (0, u64::MAX);
    for _ in 0..CLOCK_QUESTIONS {
        let asked_ns = clock::now_ns();
        stream.write_all(&[serde_json::to_vec(&Order::Clock)?, b"\n".to_vec()].concat())?;
        let mut line = String::new();
        answers.read_line(&mut line)?;
        let now_ns = clock::now_ns();
        let Notice::Clock { at_ns } = serde_json::from_str(&line)? else { anyhow::bail!("{address} is no worker") };
        let error_ns = (now_ns - asked_ns) / 2;
        if error_ns < best.1 {
            best = ((asked_ns + error_ns).cast_signed() - at_ns.cast_signed(), error_ns);
        }
    }
    stream.set_read_timeout(None)?;
    Ok(Remote { stream, clock_offset_ns: best.0, clock_error_ns: best.1 })
}

fn mac(key: &[u8], challenge: &[u8]) -> anyhow::Result<Hmac<Sha256>> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).map_err(|_| anyhow::anyhow!("no key"))?;
    mac.update(challenge);
    Ok(mac)
}
