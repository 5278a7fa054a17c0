//! Follows the requests of an HTTP/1.1 connection, to tell their URLs from their headers and bodies.
//!
//! Invariants:
//! - The scanner never refuses a request, and hyper alone decides where one ends. At input that is not plain HTTP, such
//!   as a WebSocket frame, the scanner stops for good.
//! - It allocates nothing, and the result does not depend on how the input is split into reads.

/// The length of the start of a line that is kept. Every `Content-Length` fits.
const LINE_BYTES: usize = 40;
const VERSION_PREFIX: &[u8] = b"HTTP/1.";

/// The position in a connection's input.
#[derive(Default)]
pub(super) struct Scanner {
    state: State,
    line: Line,
    /// Whether `find` reports the version digit and the end of the head of each HTTP/1.0 request.
    reports_old_heads: bool,
    /// `Some` while the head of an HTTP/1.0 request is scanned: whether it has had the header `Upgrade: websocket` so
    /// far.
    old_head: Option<bool>,
}

/// The kind of a byte at which the scanner stops, because the request may need rewriting before hyper reads it.
#[derive(Clone, Copy)]
pub(super) enum Finding {
    /// A byte in a URL that hyper refuses unless it is percent-encoded.
    RefusedByte,
    /// The last digit of `HTTP/1.0`.
    OldVersion,
    /// The last byte of the head of an HTTP/1.0 request. `is_upgrade` is whether the head had `Upgrade: websocket`.
    EndOfOldHead { is_upgrade: bool },
}

#[derive(Clone, Copy, Default)]
enum State {
    /// Before a request or in its method.
    #[default]
    Method,
    Path,
    Query,
    /// In the HTTP version of the request line, after this many bytes that match `VERSION_PREFIX`.
    Version(usize),
    /// In a line of which only the start matters.
    Line(LineKind),
    /// This many bytes of a body or of a chunk remain.
    Data {
        left: u64,
        is_chunk: bool,
    },
    Stopped,
}

#[derive(Clone, Copy)]
enum LineKind {
    /// The rest of the request line.
    Version,
    /// A header, or the empty line before the body.
    Header(Body),
    ChunkSize,
    /// The line end after a chunk.
    ChunkEnd,
    Trailer,
}

/// The framing of a body, according to the headers so far.
#[derive(Clone, Copy)]
enum Body {
    Length(u64),
    Chunked,
}

impl Scanner {
    pub(super) fn new(reports_old_heads: bool) -> Scanner {
        Scanner { reports_old_heads, ..Scanner::default() }
    }

    /// Scans `input` up to and including the first byte that may need rewriting, and returns that byte's index and
    /// kind.
    pub(super) fn find(&mut self, input: &[u8]) -> Option<(usize, Finding)> {
        let mut at = 0;
        while let Some(&byte) = input.get(at) {
            let rest = &input[at..];
            let (consumed, next) = match (self.state, byte) {
                (State::Method, b' ') => (1, State::Path),
                (State::Method, b'A'..=b'Z' | b'a'..=b'z' | b'-' | b'_' | b'\r' | b'\n') => (1, State::Method),
                (State::Method | State::Stopped, _) => (rest.len(), State::Stopped),
                (State::Path, b'<' | b'>' | b'`') | (State::Query, b'<' | b'>' | b'"') => {
                    return Some((at, Finding::RefusedByte));
                }
                (State::Path, b'?') => (1, State::Query),
                (State::Path | State::Query, b' ') => (1, State::Version(0)),
                (State::Path | State::Query, _) => (1, self.state),
                (State::Version(read), _) if VERSION_PREFIX.get(read) == Some(&byte) => (1, State::Version(read + 1)),
                (State::Version(read), b'0') if read == VERSION_PREFIX.len() && self.reports_old_heads => {
                    (self.state, self.old_head) = (State::Line(LineKind::Version), Some(false));
                    return Some((at, Finding::OldVersion));
                }
                (State::Version(_), _) => self.read_line(LineKind::Version, rest),
                (State::Line(kind), _) => self.read_line(kind, rest),
                (State::Data { left, is_chunk }, _) => match usize::try_from(left) {
                    Ok(left) if left <= rest.len() && is_chunk => (left, State::Line(LineKind::ChunkEnd)),
                    Ok(left) if left <= rest.len() => (left, State::Method),
                    Ok(_) | Err(_) => (rest.len(), State::Data { left: left - rest.len() as u64, is_chunk }),
                },
            };
            (at, self.state) = (at + consumed, next);
            if let Some(is_upgrade) =
                self.old_head.take_if(|_| !matches!(next, State::Line(LineKind::Version | LineKind::Header(_))))
            {
                return Some((at - 1, Finding::EndOfOldHead { is_upgrade }));
            }
        }
        None
    }

    /// Reads up to the end of the line. Returns the number of bytes consumed and the next state.
    fn read_line(&mut self, kind: LineKind, input: &[u8]) -> (usize, State) {
        let Some(end) = input.iter().position(|byte| *byte == b'\n') else {
            self.line.extend(input);
            return (input.len(), State::Line(kind));
        };
        self.line.extend(&input[..end]);
        if let Some(is_upgrade) = &mut self.old_head {
            *is_upgrade |= self.line.requests_websocket();
        }
        (end + 1, std::mem::take(&mut self.line).next_state(kind).unwrap_or(State::Stopped))
    }
}

/// The start of a line, without its line feed.
struct Line {
    start: [u8; LINE_BYTES],
    length: usize,
}

impl Default for Line {
    fn default() -> Line {
        Line { start: [0; LINE_BYTES], length: 0 }
    }
}

impl Line {
    fn extend(&mut self, bytes: &[u8]) {
        let free = &mut self.start[self.length.min(LINE_BYTES)..];
        let count = free.len().min(bytes.len());
        free[..count].copy_from_slice(&bytes[..count]);
        self.length = self.length.saturating_add(bytes.len());
    }

    fn requests_websocket(&self) -> bool {
        let protocol = self.start.get(..self.length).and_then(|line| value(line, b"upgrade:"));
        protocol.is_some_and(|protocol| protocol.trim_ascii().eq_ignore_ascii_case(b"websocket"))
    }

    /// The state after this complete line. `None` if its meaning is uncertain.
    fn next_state(&self, kind: LineKind) -> Option<State> {
        let (line, is_complete) = (&self.start[..self.length.min(LINE_BYTES)], self.length <= LINE_BYTES);
        Some(match (kind, line) {
            (LineKind::Version, _) => State::Line(LineKind::Header(Body::Length(0))),
            (LineKind::Header(Body::Length(0)), b"" | b"\r") | (LineKind::Trailer, b"\r") => State::Method,
            (LineKind::Header(Body::Length(left)), b"" | b"\r") => State::Data { left, is_chunk: false },
            (LineKind::Header(Body::Chunked), b"" | b"\r") | (LineKind::ChunkEnd, b"\r") => {
                State::Line(LineKind::ChunkSize)
            }
            // hyper refuses every other coding, and ignores a length beside this one.
            (LineKind::Header(_), _) if value(line, b"transfer-encoding:").is_some() => {
                State::Line(LineKind::Header(Body::Chunked))
            }
            (LineKind::Header(Body::Length(_)), _) => match value(line, b"content-length:") {
                Some(digits) if is_complete => State::Line(LineKind::Header(Body::Length(number(digits, 10)?))),
                Some(_) => return None,
                None => State::Line(kind),
            },
            (LineKind::ChunkSize, _) => {
                match number(&line[..line.iter().position(|byte| b";\r".contains(byte))?], 16)? {
                    0 => State::Line(LineKind::Trailer),
                    left => State::Data { left, is_chunk: true },
                }
            }
            (LineKind::ChunkEnd, _) | (LineKind::Trailer, b"") => return None,
            (LineKind::Header(Body::Chunked) | LineKind::Trailer, _) => State::Line(kind),
        })
    }
}

/// The rest of a header line that starts with `name`, in any case.
fn value<'a>(line: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    let (start, rest) = line.split_at_checked(name.len())?;
    start.eq_ignore_ascii_case(name).then_some(rest)
}

fn number(digits: &[u8], radix: u32) -> Option<u64> {
    u64::from_str_radix(std::str::from_utf8(digits.trim_ascii()).ok()?, radix).ok()
}
