//! Output that remote input can neither flood nor forge: `log_limit` limits the rate of warnings, `log_queue` bounds
//! the lines that wait to be written, and `terminal` escapes text.

pub(crate) mod log_limit;
pub(crate) mod log_queue;
pub(crate) mod terminal;
