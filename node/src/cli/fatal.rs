//! Formats the last output of a node that cannot start or has failed.
//!
//! Invariant: the output ends with the reason, and the reason fits into what Kubernetes shows of a failed container's
//! log (`terminationMessagePolicy: FallbackToLogsOnError`), which is the last 80 lines and at most 2,048 bytes.

use crate::config::Problem;

/// The longest reason. It leaves room for the last log line before it.
const BYTES_MAX: usize = 1_536;
const LINES_MAX: usize = 40;
/// What replaces the middle of a reason that is too long.
const OMISSION: &str = " [...] ";

/// The text for an error. If it is too long, a shortened copy follows it.
pub(super) fn error(error: &anyhow::Error) -> String {
    let text = format!("error: {error:#}");
    if fits(&text) { text } else { format!("{text}\n{}", shorten(&text)) }
}

/// The text for a rejected configuration: one line for each problem, warnings first. If that is too long, a summary
/// with the first error follows, because later errors often result from it.
pub(super) fn problems(problems: &[Problem]) -> String {
    let (warnings, errors): (Vec<_>, Vec<_>) = problems.iter().partition(|problem| problem.code.is_warning());
    let text = warnings.iter().chain(&errors).map(ToString::to_string).collect::<Vec<_>>().join("\n");
    let Some(first) = errors.first().filter(|_| !fits(&text)) else { return text };
    let summary = match errors.len() {
        1 => first.to_string(),
        count => format!("error: the configuration has {count} errors, listed above. The first is: {first}"),
    };
    format!("{text}\n{}", shorten(&summary))
}

fn fits(text: &str) -> bool {
    text.len() <= BYTES_MAX && text.lines().count() <= LINES_MAX
}

/// Reduces a text to one line of at most `BYTES_MAX`. The start names what failed and the end names the cause or the
/// place, so the middle is omitted.
fn shorten(text: &str) -> String {
    let line = text.replace('\n', " ");
    if line.len() <= BYTES_MAX {
        return line;
    }
    let kept = (BYTES_MAX - OMISSION.len()) / 2;
    let (head, tail) = (line.floor_char_boundary(kept), line.ceil_char_boundary(line.len() - kept));
    format!("{}{OMISSION}{}", &line[..head], &line[tail..])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Code;

    #[test]
    fn a_short_reason_is_printed_once_and_after_the_warnings() {
        assert_eq!(error(&anyhow::anyhow!("in use").context("cannot listen")), "error: cannot listen: in use");
        let list = [Problem::new(Code::Value, "bad"), Problem::new(Code::Ignored, "unread")];
        assert_eq!(problems(&list), "warning[C031]: unread\nerror[C012]: bad");
    }

    #[test]
    fn a_long_error_ends_with_one_line_that_has_its_start_and_its_cause() {
        for middle in ["é".repeat(5_000), "x\n".repeat(100)] {
            let text = error(&anyhow::anyhow!("the cause").context(format!("cannot open {middle}")));
            let last = text.lines().next_back().unwrap();
            assert!(text.contains(&middle) && last.len() <= BYTES_MAX, "{last}");
            assert!(last.starts_with("error: cannot open ") && last.ends_with(": the cause"), "{last}");
        }
    }
}
