//! Parses HTTP/1.1 responses as servers and proxies send them: with a length or in chunks, plain or in gzip.

use std::io::Read as _;

use flate2::read::GzDecoder;
use httparse::Status;

use super::{ClientError, HTTP_HEAD_MAX, MESSAGE_MAX};

/// Maximum number of header fields in a response.
const FIELDS_MAX: usize = 100;
/// Maximum number of characters of an error response that the error includes.
const EXCERPT_CHARS: usize = 200;
/// The error text for a connection that ends without a response to its first request.
pub(super) const NO_RESPONSE: &str = "the server closed the connection before its HTTP response";

/// The head of a response.
#[derive(Debug, Default)]
pub(super) struct Head {
    /// The status code.
    pub(super) status: u16,
    /// The length of the head in bytes.
    pub(super) length: usize,
    /// The value of `Sec-WebSocket-Extensions`, in lower case.
    pub(super) extensions: String,
    /// Whether the server closes the connection after this response.
    pub(super) closes: bool,
    /// The values of `Set-Cookie`.
    pub(super) cookies: Vec<String>,
    content_length: Option<usize>,
    chunked: bool,
    gzip: bool,
}

impl Head {
    /// Parses the head at the start of `bytes`; `None` while it is incomplete.
    pub(super) fn parse(bytes: &[u8]) -> Result<Option<Head>, ClientError> {
        let mut fields = [httparse::EMPTY_HEADER; FIELDS_MAX];
        let mut response = httparse::Response::new(&mut fields);
        let length = match response.parse(bytes) {
            Ok(Status::Complete(length)) => length,
            Ok(Status::Partial) if bytes.len() > HTTP_HEAD_MAX => return Err(invalid("response head too large")),
            Ok(Status::Partial) => return Ok(None),
            Err(error) => return Err(invalid(&format!("the response is not HTTP ({error})"))),
        };
        let mut head = Head { status: response.code.unwrap_or_default(), length, ..Head::default() };
        for field in response.headers.iter() {
            let is = |name| field.name.eq_ignore_ascii_case(name);
            let value = || String::from_utf8_lossy(field.value).trim().to_ascii_lowercase();
            if is("content-length") {
                head.content_length = value().parse().ok();
            } else if is("transfer-encoding") {
                head.chunked = value().contains("chunked");
            } else if is("content-encoding") {
                head.gzip = value() == "gzip";
            } else if is("set-cookie") {
                head.cookies.push(String::from_utf8_lossy(field.value).into_owned());
            } else if is("connection") {
                head.closes = value().contains("close");
            } else if is("sec-websocket-extensions") {
                head.extensions = value();
            }
        }
        Ok(Some(head))
    }

    /// The decoded body and the length of the whole response; `None` while it is incomplete. `bytes` begins with the
    /// head.
    pub(super) fn body(&self, bytes: &[u8]) -> Result<Option<(Vec<u8>, usize)>, ClientError> {
        let bytes = &bytes[self.length..];
        let body = match self.content_length {
            _ if self.chunked => join_chunks(bytes)?,
            Some(length) if length > MESSAGE_MAX => return Err(invalid("response body too large")),
            Some(length) => bytes.get(..length).map(|body| (body.to_vec(), length)),
            None => return Err(invalid("response without Content-Length")),
        };
        let Some((body, length)) = body else { return Ok(None) };
        Ok(Some((if self.gzip { gunzip(&body)? } else { body }, self.length + length)))
    }

    /// The decoded body of a connection's last response. Without a length, it lasts until the connection has `ended`.
    pub(super) fn last_body(&self, bytes: &[u8], ended: bool) -> Result<Option<Vec<u8>>, ClientError> {
        if matches!(self.status, 204 | 304) {
            return Ok(Some(Vec::new()));
        }
        if self.chunked || self.content_length.is_some() {
            return Ok(self.body(bytes)?.map(|(body, _)| body));
        }
        let body = &bytes[self.length..];
        if body.len() > MESSAGE_MAX {
            return Err(invalid("response body too large"));
        }
        ended.then(|| if self.gzip { gunzip(body) } else { Ok(body.to_vec()) }).transpose()
    }

    /// The error for a response with an unwanted status; `None` while its body, which names the cause, is incomplete.
    pub(super) fn refusal(&self, bytes: &[u8]) -> Option<ClientError> {
        let body = match self.body(bytes) {
            Ok(body) => body?.0,
            Err(_) => bytes[self.length..].to_vec(),
        };
        let status = String::from_utf8_lossy(bytes.split(|byte| *byte == b'\r').next().unwrap_or_default());
        let body = String::from_utf8_lossy(&body);
        // A proxy's HTML page adds nothing to the status.
        let cause = body.lines().next().filter(|line| !line.is_empty() && !line.starts_with('<'));
        let text = cause.map_or_else(|| status.to_string(), |cause| format!("{status}: {cause}"));
        Some(ClientError::Http(text.chars().filter(|letter| !letter.is_control()).take(EXCERPT_CHARS).collect()))
    }
}

/// The names and values of all headers of the response in `bytes`.
pub(super) fn headers(bytes: &[u8]) -> Vec<(String, String)> {
    let mut fields = [httparse::EMPTY_HEADER; FIELDS_MAX];
    let mut response = httparse::Response::new(&mut fields);
    if response.parse(bytes).is_err() {
        return Vec::new();
    }
    response.headers.iter().map(|it| (it.name.to_owned(), String::from_utf8_lossy(it.value).into_owned())).collect()
}

fn invalid(why: &str) -> ClientError {
    ClientError::Http(why.to_owned())
}

/// The content and the encoded length of a chunked body; `None` while it is incomplete.
fn join_chunks(bytes: &[u8]) -> Result<Option<(Vec<u8>, usize)>, ClientError> {
    let (mut chunks, mut used) = (Vec::new(), 0);
    loop {
        let parsed = httparse::parse_chunk_size(&bytes[used..]).map_err(|_| invalid("invalid chunk size"))?;
        let Status::Complete((line, size)) = parsed else { return Ok(None) };
        let size = usize::try_from(size).ok().filter(|size| size.saturating_add(used) <= MESSAGE_MAX);
        let (start, size) = (used + line, size.ok_or_else(|| invalid("response body too large"))?);
        // Every chunk ends with a line break. After the last one, which is empty, trailer fields may precede it.
        if size == 0 {
            let end = memchr::memmem::find(&bytes[start - 2..], b"\r\n\r\n");
            return Ok(end.map(|end| (chunks.concat(), start + end + 2)));
        }
        let Some(chunk) = bytes.get(start..start + size + 2) else { return Ok(None) };
        chunks.push(&chunk[..size]);
        used = start + size + 2;
    }
}

fn gunzip(compressed: &[u8]) -> Result<Vec<u8>, ClientError> {
    let mut body = Vec::new();
    let read = GzDecoder::new(compressed).take(MESSAGE_MAX as u64 + 1).read_to_end(&mut body);
    match read.map_err(|error| invalid(&format!("invalid gzip body: {error}")))? {
        length if length > MESSAGE_MAX => Err(invalid("response body too large")),
        _ => Ok(body),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::write::GzEncoder;

    use super::*;

    fn body(bytes: &[u8]) -> Option<(Vec<u8>, usize)> {
        Head::parse(bytes).unwrap()?.body(bytes).unwrap()
    }

    #[test]
    fn a_chunked_gzip_body_is_complete_only_with_its_last_byte() {
        let mut gzip = GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(b"hello").unwrap();
        let mut bytes = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nContent-Encoding: gzip\r\n\r\n".to_vec();
        for chunk in gzip.finish().unwrap().chunks(11) {
            bytes.extend([format!("{:x}\r\n", chunk.len()).as_bytes(), chunk, b"\r\n"].concat());
        }
        for end in ["0\r\n\r\n", "0\r\nTrailer: x\r\n\r\n"] {
            let bytes = [&bytes, end.as_bytes()].concat();
            assert!((0..bytes.len()).all(|length| body(&bytes[..length]).is_none()));
            assert_eq!(body(&bytes), Some((b"hello".to_vec(), bytes.len())));
        }
    }

    #[test]
    fn a_refusal_waits_for_the_cause_in_its_body() {
        let bytes = b"HTTP/1.1 429 Too Many Requests\r\nContent-Length: 9\r\n\r\ntoo fast\n";
        let head = Head::parse(bytes).unwrap().unwrap();
        assert!(head.refusal(&bytes[..bytes.len() - 1]).is_none());
        assert_eq!(head.refusal(bytes).unwrap().to_string(), "http: HTTP/1.1 429 Too Many Requests: too fast");
    }
}
