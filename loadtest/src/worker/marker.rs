//! The header of every payload: its publisher, sequence number and intended send time.
//!
//! The header is fixed-width lower-case hexadecimal. A receiver can find it in any packet without parsing JSON, and no
//! JSON encoder escapes it.

use memchr::memmem;

/// The prefix of a marker: two characters that JSON never escapes.
const TAG: [u8; 2] = *b"~#";
/// Marker length in bytes: tag, run (8), publisher (4), sequence number (8), intended time (16).
pub(crate) const LEN: usize = 2 + 8 + 4 + 8 + 16;
/// The byte that pads a payload to its configured size.
const PADDING: u8 = b'.';

/// The identity of one published message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Marker {
    /// The id of the measurement, so that late messages of an earlier one are not counted.
    pub(crate) run: u32,
    /// The publisher's index across all workers.
    pub(crate) publisher: u16,
    /// The publisher's sequence number, which starts at 0 in every measurement.
    pub(crate) seq: u32,
    /// The scheduled send time ([`crate::util::clock::now_ns`]).
    pub(crate) intended_ns: u64,
}

impl Marker {
    /// Appends the marker and padding: `payload` bytes in all, but never fewer than [`LEN`].
    pub(crate) fn put(&self, out: &mut Vec<u8>, payload: usize) {
        let end = out.len() + payload.max(LEN);
        out.extend_from_slice(&TAG);
        put_hex(out, u64::from(self.run), 8);
        put_hex(out, u64::from(self.publisher), 4);
        put_hex(out, u64::from(self.seq), 8);
        put_hex(out, self.intended_ns, 16);
        out.resize(end, PADDING);
    }

    /// The same bytes as text.
    pub(crate) fn text(&self, payload: usize) -> String {
        let mut bytes = Vec::new();
        self.put(&mut bytes, payload);
        String::from_utf8(bytes).unwrap_or_default()
    }

    /// All markers in `packet`.
    pub(crate) fn all(packet: &[u8]) -> impl Iterator<Item = Marker> {
        memchr::memchr_iter(TAG[0], packet).filter_map(|at| Marker::read(packet, at))
    }

    /// Reads the marker that begins at `at`, if there is one.
    fn read(packet: &[u8], at: usize) -> Option<Marker> {
        let text = packet.get(at..at + LEN)?.strip_prefix(&TAG)?;
        Some(Marker {
            run: u32::try_from(hex(&text[..8])?).ok()?,
            publisher: u16::try_from(hex(&text[8..12])?).ok()?,
            seq: u32::try_from(hex(&text[12..20])?).ok()?,
            intended_ns: hex(&text[20..])?,
        })
    }
}

/// Finds markers in packets. It tries the previous position first, which nearly always matches.
#[derive(Debug, Default)]
pub(crate) struct Finder {
    last: usize,
}

impl Finder {
    /// The first marker in `packet`.
    pub(crate) fn find(&mut self, packet: &[u8]) -> Option<Marker> {
        if let Some(marker) = Marker::read(packet, self.last) {
            return Some(marker);
        }
        self.last = memmem::find(packet, &TAG)?;
        Marker::read(packet, self.last)
    }
}

fn put_hex(out: &mut Vec<u8>, value: u64, digits: u32) {
    for place in (0..digits).rev() {
        let nibble = usize::try_from(value >> (4 * place) & 0xf).unwrap_or(0);
        out.push(b"0123456789abcdef"[nibble]);
    }
}

fn hex(digits: &[u8]) -> Option<u64> {
    digits.iter().try_fold(0, |value, digit| {
        let nibble = match digit {
            b'0'..=b'9' => digit - b'0',
            b'a'..=b'f' => digit - b'a' + 10,
            _ => return None,
        };
        Some(value << 4 | u64::from(nibble))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MARKER: Marker = Marker { run: 0xdead_beef, publisher: 513, seq: 70_000, intended_ns: u64::MAX - 5 };

    fn packet(prefix: &str, payload: usize) -> Vec<u8> {
        let mut packet = prefix.as_bytes().to_vec();
        MARKER.put(&mut packet, payload);
        packet.extend_from_slice(b"\"]");
        packet
    }

    #[test]
    fn a_marker_is_found_wherever_the_server_puts_it() {
        let mut finder = Finder::default();
        for prefix in ["42[\"m\",\"", "42/chat,[\"m\",\"", "42[\"m\",\"", "42[\"a ~ b\",\""] {
            assert_eq!(finder.find(&packet(prefix, 128)), Some(MARKER), "{prefix}");
        }
    }

    #[test]
    fn a_payload_has_the_requested_size_but_never_truncates_the_marker() {
        for (requested, got) in [(0, LEN), (LEN, LEN), (LEN + 1, LEN + 1), (1000, 1000)] {
            let mut out = Vec::new();
            MARKER.put(&mut out, requested);
            assert_eq!(out.len(), got);
        }
    }

    #[test]
    fn an_incomplete_marker_is_not_found() {
        let mut finder = Finder::default();
        let whole = packet("42[\"m\",\"", 0);
        assert_eq!(finder.find(b"42[\"m\",\"hello\"]"), None);
        assert_eq!(finder.find(&whole[..whole.len() - 3]), None);
        assert_eq!(finder.find(b""), None);
        assert_eq!(finder.find(b"42[\"m\",\"~#zzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzz\"]"), None);
    }
}
