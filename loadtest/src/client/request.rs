//! The HTTP requests of a journey's user, without I/O. Each request has a connection of its own.

use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, utf8_percent_encode};

use super::ClientError;
use super::cookies::Cookies;
use super::http::{self, Head};

/// The `User-Agent` header of the test clients. A node recognizes it as a client that upgrades to WebSocket at once and
/// handles close frames.
pub(super) const USER_AGENT: &str = "loadtest";
/// What must be encoded in a value inside a URL or a form.
const IN_VALUE: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
/// What cannot appear in a request line.
const IN_TARGET: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'#').add(b'<').add(b'>');

/// What a user adds to a request, or to all requests of its connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Extras {
    query: String,
    headers: Vec<(String, String)>,
    cookies: Cookies,
}

/// A request that is about to be sent.
#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) method: &'static str,
    /// The path, which may have a query.
    pub(crate) target: String,
    pub(crate) extras: Extras,
    /// The content type and the body.
    pub(crate) body: Option<(&'static str, String)>,
}

/// A request in flight.
#[derive(Debug)]
pub(crate) struct Call {
    request: Request,
    out: Vec<u8>,
    received: Vec<u8>,
}

/// A complete response.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: Vec<u8>,
}

impl Extras {
    /// Fails if a value would end its header.
    pub(crate) fn new(
        query: &[(String, String)],
        headers: Vec<(String, String)>,
        cookies: Cookies,
    ) -> Result<Extras, String> {
        match headers.iter().find(|(_, value)| value.contains(|it: char| it.is_ascii_control() && it != '\t')) {
            Some((name, _)) => Err(format!("the value of the header `{name}` has a line break or control character")),
            None => Ok(Extras { query: encode_form(query), headers, cookies }),
        }
    }

    pub(super) fn cookies(&self) -> &Cookies {
        &self.cookies
    }

    /// The request line and the headers. The user's own headers replace the `defaults`.
    pub(super) fn request_start(&self, method: &str, target: &str, defaults: &[(&str, &str)]) -> String {
        let separator = match target.contains('?') {
            _ if self.query.is_empty() => "",
            true => "&",
            false => "?",
        };
        let mut head =
            format!("{method} {}{separator}{} HTTP/1.1\r\n", utf8_percent_encode(target, IN_TARGET), self.query);
        let own = || self.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let defaults = defaults.iter().copied().filter(|(name, _)| !own().any(|(it, _)| it.eq_ignore_ascii_case(name)));
        let mut cookies = self.cookies.pairs(path_of(target));
        for (name, value) in defaults.chain(own()) {
            if name.eq_ignore_ascii_case("cookie") {
                cookies.push(value.to_owned());
            } else {
                head.extend([name, ": ", value, "\r\n"]);
            }
        }
        if !cookies.is_empty() {
            head.extend(["Cookie: ", &cookies.join("; "), "\r\n"]);
        }
        head
    }
}

impl Call {
    /// Prepares the bytes of a request to `host`.
    pub(crate) fn new(request: Request, host: &str) -> Call {
        let body = request.body.as_ref().map_or("", |(_, body)| body);
        let length = body.len().to_string();
        let mut headers = vec![("Host", host), ("Connection", "close"), ("Accept", "*/*"), ("User-Agent", USER_AGENT)];
        headers.extend(request.body.as_ref().map(|(kind, _)| ("Content-Type", *kind)));
        if request.method != "GET" || !body.is_empty() {
            headers.push(("Content-Length", &length));
        }
        let out = request.extras.request_start(request.method, &request.target, &headers) + "\r\n" + body;
        Call { request, out: out.into_bytes(), received: Vec::new() }
    }

    /// The unsent bytes. The caller removes those that it writes.
    pub(crate) fn output(&mut self) -> &mut Vec<u8> {
        &mut self.out
    }

    pub(crate) fn handle_bytes(&mut self, bytes: &[u8]) {
        self.received.extend_from_slice(bytes);
    }

    /// Returns the response once it is complete, and stores its cookies. `ended` is whether the connection has closed.
    pub(crate) fn poll_response(&mut self, ended: bool) -> Result<Option<Response>, ClientError> {
        while let Some(head) = Head::parse(&self.received)? {
            if head.status < 200 {
                self.received.drain(..head.length);
                continue;
            }
            let Some(body) = head.last_body(&self.received, ended)? else { break };
            self.request.extras.cookies.store(&head.cookies, path_of(&self.request.target));
            return Ok(Some(Response { status: head.status, headers: http::headers(&self.received), body }));
        }
        if ended {
            Err(ClientError::Http("the connection closed before the response ended".to_owned()))
        } else {
            Ok(None)
        }
    }
}

/// Percent-encodes a value for a path, a query or a form.
pub(crate) fn encode_value(value: &str) -> String {
    utf8_percent_encode(value, IN_VALUE).to_string()
}

/// Encodes a query or the body of a form.
pub(crate) fn encode_form(fields: &[(String, String)]) -> String {
    let pairs = fields.iter().map(|(name, value)| format!("{}={}", encode_value(name), encode_value(value)));
    pairs.collect::<Vec<_>>().join("&")
}

fn path_of(target: &str) -> &str {
    target.split_once('?').map_or(target, |(path, _)| path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_without_a_length_ends_with_its_connection() {
        let extras = Extras::new(&[], Vec::new(), Cookies::default()).unwrap();
        let mut call = Call::new(Request { method: "GET", target: "/".to_owned(), extras, body: None }, "host");
        call.handle_bytes(b"HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 200 OK\r\n");
        assert!(call.poll_response(true).is_err());
        call.handle_bytes(b"\r\nhello");
        assert!(call.poll_response(false).unwrap().is_none());
        assert_eq!(call.poll_response(true).unwrap().unwrap().body, b"hello");
    }

    #[test]
    fn a_value_cannot_add_a_header() {
        assert!(Extras::new(&[], vec![("a".to_owned(), "1\nb: 2".to_owned())], Cookies::default()).is_err());
    }
}
