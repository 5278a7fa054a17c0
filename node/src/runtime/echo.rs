//! Recognizes the second copy of a signal. Launchers such as npm pass on a Ctrl-C that has also arrived directly.

use std::time::{Duration, Instant};

/// Signals that are closer together than this count as one.
const ECHO: Duration = Duration::from_millis(200);

/// When the last signal arrived that counted.
#[derive(Default)]
pub(crate) struct Echo(Option<Instant>);

impl Echo {
    /// Returns whether a signal that arrives now is a new one.
    pub(crate) fn is_new(&mut self, now: Instant) -> bool {
        let is_new = self.0.is_none_or(|last| last + ECHO <= now);
        self.0 = is_new.then_some(now).or(self.0);
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_echo_does_not_prolong_the_time_in_which_signals_are_ignored() {
        let (mut echo, start) = (Echo::default(), crate::runtime::clock::now());
        let counted = [0, 1, 199, 200, 201].map(|millis| echo.is_new(start + Duration::from_millis(millis)));
        assert_eq!(counted, [true, false, false, true, false]);
    }
}
