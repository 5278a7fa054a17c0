//! Rate-limited warnings, for conditions that remote input can cause any number of times.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::{logging::terminal::needs_escape, runtime::clock};

/// Lets one log line through per second, and counts the others.
#[derive(Debug)]
pub(crate) struct LogLimit {
    /// The Unix second of the last line.
    second: AtomicU64,
    suppressed: AtomicU64,
}

impl LogLimit {
    pub(crate) const fn new() -> LogLimit {
        LogLimit { second: AtomicU64::new(0), suppressed: AtomicU64::new(0) }
    }

    /// If a line may be written now, the number of lines that were suppressed since the last one.
    pub(crate) fn admit(&self) -> Option<u64> {
        self.admit_at(clock::wall_ms() / 1_000)
    }

    fn admit_at(&self, second: u64) -> Option<u64> {
        if self.second.swap(second, Ordering::Relaxed) == second {
            self.suppressed.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        Some(self.suppressed.swap(0, Ordering::Relaxed))
    }
}

/// Like `tracing::warn!`, but logs at most once a second per call site.
macro_rules! warn_limited {
    ($($line:tt)+) => {{
        static LIMIT: $crate::logging::log_limit::LogLimit = $crate::logging::log_limit::LogLimit::new();
        if let Some(suppressed) = LIMIT.admit() {
            tracing::warn!(suppressed = (suppressed > 0).then_some(suppressed), $($line)+);
        }
    }};
}
pub(crate) use warn_limited;

/// Remote text for a log field: cut to 300 characters, with control characters escaped.
pub(crate) fn excerpt(text: &(impl ToString + ?Sized)) -> String {
    let mut shown = String::new();
    for c in text.to_string().chars().take(300) {
        if needs_escape(c) {
            shown.extend(c.escape_default());
        } else {
            shown.push(c);
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_a_second_reports_how_many_were_suppressed() {
        let limit = LogLimit::new();
        assert_eq!([7, 7, 7, 8, 9].map(|second| limit.admit_at(second)), [Some(0), None, None, Some(2), Some(0)]);
    }

    #[test]
    fn an_excerpt_is_one_short_line() {
        assert_eq!(excerpt("ä\n\u{1b}[2J"), r"ä\n\u{1b}[2J");
        assert_eq!(excerpt(&"x".repeat(1_000)).len(), 300);
    }
}
