//! JSON requests to a running node's admin API, and the reporting of their errors.
//!
//! Invariant: each kind of failure maps to its documented [`Exit`] code.

use std::{
    io::{self, BufRead, BufReader, Read},
    path::PathBuf,
    sync::OnceLock,
    time::Duration,
};

use bytes::{Buf, Bytes};
use clap::Args;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use tokio::runtime::Runtime;

use super::{
    Exit,
    target::{Endpoint, Target},
};
use crate::{
    config::read_api_key,
    logging::terminal::printable_json,
    net::http_client::{Client, HttpError, HttpResponse, Limits},
    runtime,
};

/// The largest response that is read.
const ANSWER_BYTES_MAX: usize = 8 << 20;
/// The timeout for connecting, and for a request that involves no other node.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout for a call that involves other nodes.
const CALL_TIMEOUT: Duration = Duration::from_secs(12);
/// The timeout for a call that can carry a message of the highest `socketio.max_payload`.
const BULK_TIMEOUT: Duration = Duration::from_secs(60);
/// Everything but the unreserved characters of a URL (RFC 3986, 2.3).
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The node to contact and the output format.
#[derive(Clone, Debug, Args)]
pub(super) struct AdminArgs {
    /// Admin address of the node [default: that of the application in this folder, or else 127.0.0.1:3001].
    #[arg(long, value_name = "URL")]
    admin: Option<String>,
    /// Select an application of this machine by its port.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// File with a key for the node's HTTP API [admin.keys].
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Print each response as one line of JSON.
    #[arg(long)]
    pub(super) json: bool,
    #[arg(skip)]
    endpoint: OnceLock<Endpoint>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum AdminError {
    #[error("{0:?} is not an address such as http://127.0.0.1:3001")]
    Address(String),
    #[error("{0}")]
    Ambiguous(String),
    #[error("{0}")]
    Unreachable(String),
    #[error("the answer is not HTTP")]
    Malformed,
    #[error("the answer is longer than {0} bytes")]
    TooLong(usize),
    #[error("no key: {0}")]
    Key(String),
    #[error("answered {status}: {body}")]
    Refused { status: u16, body: String },
    #[error("returned an unexpected response: {0}")]
    Unreadable(#[from] serde_json::Error),
}

impl From<HttpError> for AdminError {
    fn from(error: HttpError) -> AdminError {
        let message = error.to_string();
        match error {
            HttpError::Unreachable(cause) => AdminError::Unreachable(cause.io.unwrap_or(message)),
            HttpError::Timeout(_) => AdminError::Unreachable(message),
            HttpError::Broken(cause) => cause.io.map_or(AdminError::Malformed, AdminError::Unreachable),
            HttpError::TooLong(bytes) => AdminError::TooLong(bytes),
        }
    }
}

/// Whether the probe at `path` passes on the admin port `admin`.
pub(super) fn probe(admin: &str, path: &str) -> Result<bool, AdminError> {
    Ok(get_without_key(admin, path)?.status == StatusCode::OK)
}

/// Sends `GET path` without an API key, within `PROBE_TIMEOUT`, and returns the response whatever its status.
pub(super) fn get_without_key(admin: &str, path: &str) -> Result<HttpResponse, AdminError> {
    let (runtime, client) = client(admin, path, PROBE_TIMEOUT)?;
    Ok(runtime.block_on(client.get(HeaderMap::new()))?)
}

/// Sends `GET path` and parses a 200 response.
pub(super) fn get<T: DeserializeOwned>(node: &AdminArgs, path: &str) -> Result<T, AdminError> {
    let (headers, (runtime, client)) = (node.headers()?, client(node.address()?, path, CALL_TIMEOUT)?);
    read(&runtime.block_on(client.get(headers))?)
}

/// Sends `POST path` with a JSON body and parses a 200 response.
pub(super) fn post<T: DeserializeOwned>(node: &AdminArgs, path: &str, body: &impl Serialize) -> Result<T, AdminError> {
    let (headers, (runtime, client)) = (node.headers()?, client(node.address()?, path, CALL_TIMEOUT)?);
    read(&runtime.block_on(client.post(headers, serde_json::to_vec(body)?.into()))?)
}

/// A call that is made many times over one connection, with bodies of any size.
pub(super) struct RepeatedCall {
    headers: HeaderMap,
    client: Client,
    runtime: Runtime,
}

impl RepeatedCall {
    pub(super) fn new(node: &AdminArgs, path: &str) -> Result<RepeatedCall, AdminError> {
        let (headers, (runtime, client)) = (node.headers()?, client(node.address()?, path, BULK_TIMEOUT)?);
        Ok(RepeatedCall { headers, client: client.with_response_bytes(mesh::MAX_MESSAGE), runtime })
    }

    pub(super) fn post<T: DeserializeOwned>(&self, body: &impl Serialize) -> Result<T, AdminError> {
        read(&self.runtime.block_on(self.client.post(self.headers.clone(), serde_json::to_vec(body)?.into()))?)
    }
}

/// Sends `GET path` and streams the lines of a 200 response.
pub(super) fn lines(
    node: &AdminArgs,
    path: &str,
) -> Result<impl Iterator<Item = io::Result<String>> + use<>, AdminError> {
    let (headers, (runtime, client)) = (node.headers()?, client(node.address()?, path, CALL_TIMEOUT)?);
    let body = runtime.block_on(client.stream(headers))?.map_err(|response| refused(&response))?;
    Ok(BufReader::new(BodyReader { body, unread: Bytes::new(), runtime }).lines())
}

/// Percent-encodes a path segment or a query value.
pub(super) fn encoded(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

/// A client for `path` on the admin port `admin`, which is `http://HOST:PORT`, and a runtime to drive it.
fn client(admin: &str, path: &str, timeout: Duration) -> Result<(Runtime, Client), AdminError> {
    let authority = admin.strip_prefix("http://").unwrap_or(admin).trim_end_matches('/');
    let has_port = authority.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    let url = format!("http://{authority}{path}").parse().ok();
    let url = url.filter(|_| has_port && !authority.contains(['/', '?', '#']));
    let url = url.ok_or_else(|| AdminError::Address(admin.to_owned()))?;
    let limits = Limits { timeout, response_bytes: ANSWER_BYTES_MAX, concurrency: 1 };
    let client = Client::with_connect_timeout(&url, PROBE_TIMEOUT, limits).map_err(AdminError::Unreachable)?;
    Ok((runtime::single_threaded().map_err(|error| AdminError::Unreachable(error.to_string()))?, client))
}

/// Reads a streamed response body, blocking.
struct BodyReader {
    body: Incoming,
    unread: Bytes,
    runtime: Runtime,
}

impl Read for BodyReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            let Some(frame) = self.runtime.block_on(self.body.frame()) else { return Ok(0) };
            self.unread = frame.map_err(io::Error::other)?.into_data().unwrap_or_default();
        }
        (&mut self.unread).reader().read(buffer)
    }
}

impl AdminArgs {
    /// The node at this address.
    #[cfg(test)]
    pub(super) fn at(address: &str) -> AdminArgs {
        AdminArgs::of(Endpoint { address: address.to_owned(), key: None })
    }

    pub(super) fn of(endpoint: Endpoint) -> AdminArgs {
        AdminArgs { admin: None, port: None, key_file: None, json: false, endpoint: endpoint.into() }
    }

    /// Finds the node to which all later calls go. `has_secrets` is set if the command sends any, apart from its key.
    pub(super) fn find(&self, has_secrets: bool) -> anyhow::Result<Target> {
        let target = Target::find(self.admin.clone(), self.port, has_secrets || self.key_file.is_some())?;
        self.endpoint.get_or_init(|| target.endpoint());
        Ok(target)
    }

    fn endpoint(&self) -> Result<&Endpoint, AdminError> {
        if let Some(endpoint) = self.endpoint.get() {
            return Ok(endpoint);
        }
        // A message, a token or a backup may be secret.
        let target = self.find(true).map_err(|error| AdminError::Ambiguous(format!("{error:#}")))?;
        Ok(self.endpoint.get_or_init(|| target.endpoint()))
    }

    pub(super) fn address(&self) -> Result<&str, AdminError> {
        Ok(&self.endpoint()?.address)
    }

    /// The key of `--key-file`, or else the supervisor's.
    pub(super) fn key(&self) -> Result<Option<String>, AdminError> {
        let Some(file) = &self.key_file else { return Ok(self.endpoint()?.key.clone()) };
        Ok(Some(String::from_utf8_lossy(&read_api_key(file).map_err(AdminError::Key)?).into_owned()))
    }

    /// The exit code of a command that has called this node. A failed request is printed.
    pub(super) fn exit_code(&self, result: Result<Exit, AdminError>) -> Exit {
        result.unwrap_or_else(|error| report_error(self, &error))
    }

    fn headers(&self) -> Result<HeaderMap, AdminError> {
        let mut headers = HeaderMap::from_iter([(header::ACCEPT, HeaderValue::from_static("application/json"))]);
        if let Some(key) = self.key()? {
            let bearer =
                HeaderValue::try_from(format!("Bearer {key}")).map_err(|it| AdminError::Key(it.to_string()))?;
            headers.insert(header::AUTHORIZATION, bearer);
        }
        Ok(headers)
    }
}

fn read<T: DeserializeOwned>(response: &HttpResponse) -> Result<T, AdminError> {
    if response.status == StatusCode::OK { Ok(serde_json::from_slice(&response.body)?) } else { Err(refused(response)) }
}

fn refused(response: &HttpResponse) -> AdminError {
    let body = String::from_utf8_lossy(&response.body).chars().filter(|c| !c.is_control()).take(300).collect();
    AdminError::Refused { status: response.status.as_u16(), body }
}

/// Prints a failed request's error and returns its exit code.
pub(super) fn report_error(node: &AdminArgs, error: &AdminError) -> Exit {
    let address = node.endpoint.get().map(|endpoint| format!("{}: ", endpoint.address));
    super::print_error(format_args!("error: {}{error}", address.unwrap_or_default()));
    if matches!(error, AdminError::Refused { status: 401 | 403, .. }) {
        super::print_error(
            "pass a key of admin.keys with --key-file; under `starling start`, run this as its user instead",
        );
    }
    match error {
        AdminError::Address(_) | AdminError::Ambiguous(_) | AdminError::Key(_) => Exit::Usage,
        AdminError::Unreachable(_) | AdminError::Malformed => Exit::Unreachable,
        AdminError::Refused { .. } | AdminError::TooLong(_) | AdminError::Unreadable(_) => Exit::Failed,
    }
}

/// Prints a paginated list; `show` prints one page as text. Nodes that did not reply are named, and the exit code is
/// then `Unhealthy`.
pub(super) fn print_pages(
    node: &AdminArgs,
    path: &str,
    filters: &[(&str, Option<&String>)],
    show: impl Fn(&Value),
) -> Result<Exit, AdminError> {
    let query = filters.iter().filter_map(|(name, value)| Some(format!("{name}={}", encoded(value.as_ref()?))));
    let query = format!("{path}?limit=1000&{}", query.collect::<Vec<_>>().join("&"));
    let (mut cursor, mut exit) = (String::new(), Exit::Ok);
    loop {
        let page: Value = get(node, &format!("{query}{cursor}"))?;
        if node.json {
            super::print_line(printable_json(&page));
        } else {
            show(&page);
        }
        for silent in page["silent"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            super::print_error(format_args!("{silent} did not answer"));
            exit = Exit::Unhealthy;
        }
        let Some(next) = page["next"].as_str() else { return Ok(exit) };
        cursor = format!("&cursor={}", encoded(next));
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Write, net::TcpListener, thread};

    use super::*;

    /// Serves one request with `response`, and returns the result of `request` and the head that the server received.
    fn exchange<T>(response: &'static str, request: impl FnOnce(AdminArgs) -> T) -> (T, Vec<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let admin = format!("http://{}", listener.local_addr().unwrap());
        let server = thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let head =
                BufReader::new(&stream).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
            stream.write_all(response.as_bytes()).unwrap();
            head
        });
        (request(AdminArgs::at(&admin)), server.join().unwrap())
    }

    #[test]
    fn a_name_is_one_segment_of_the_path() {
        assert_eq!(encoded("a/b?c d%é-._~"), "a%2Fb%3Fc%20d%25%C3%A9-._~");
    }

    #[test]
    fn an_address_needs_a_host_and_a_port_and_nothing_else() {
        for base in ["", "http://", "http://localhost", "http://:3001", "https://a:1", "http://a:1/x", "http://a b:1"] {
            assert!(matches!(client(base, "/", PROBE_TIMEOUT), Err(AdminError::Address(_))), "{base}");
        }
        for base in ["localhost:3001", "http://gw_0:3001/", "http://[::1]:3001"] {
            assert!(client(base, "/", PROBE_TIMEOUT).is_ok(), "{base}");
        }
    }

    #[test]
    fn garbage_is_no_answer() {
        for garbage in ["", "SSH-2.0\r\n\r\n", "HTTP/1.1 abc\r\n\r\n", "HTTP/1.1 200 OK\r\n", "HTTP/1.\r\n\r\n"] {
            let (result, _) = exchange(garbage, |node| probe(node.address().unwrap(), "/readyz"));
            assert!(matches!(result, Err(AdminError::Malformed)), "{garbage:?}: {result:?}");
        }
    }

    #[test]
    fn a_closed_port_is_reported_with_the_system_error() {
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let error = probe(&address.to_string(), "/readyz").unwrap_err().to_string();
        assert!(error.starts_with("Connection refused"), "{error}");
    }

    #[test]
    fn streamed_lines_may_span_chunks() {
        let response = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\na\nb\r\n2\r\nc\n\r\n0\r\n\r\n";
        let (read, head) = exchange(response, |node| lines(&node, "/tap?x=1").unwrap().collect::<io::Result<Vec<_>>>());
        assert_eq!(read.unwrap(), ["a", "bc"]);
        assert_eq!(head[0], "GET /tap?x=1 HTTP/1.1");
    }

    #[test]
    fn a_refused_stream_is_reported_with_its_body() {
        let response = "HTTP/1.1 403 Forbidden\r\nContent-Length: 2\r\n\r\nno";
        let (error, _) = exchange(response, |node| lines(&node, "/tap").err());
        assert_eq!(error.unwrap().to_string(), "answered 403: no");
    }
}
