//! `starling tap ROOM`: prints a room's events as they are published.
//!
//! Invariants: events that the node skipped because this reader was too slow are reported in place. The command ends
//! when its output is closed.

use std::io::Write;

use clap::Args;
use serde_json::Value;

use super::{
    Exit,
    admin_client::{self, AdminArgs, AdminError, encoded},
    print_error,
};
use crate::logging::terminal::{printable, printable_json};

#[derive(Debug, Args)]
pub(super) struct TapArgs {
    /// The room.
    room: String,
    /// Exit after this many lines.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// The room's namespace.
    #[arg(long, value_name = "NAME", default_value = "/")]
    namespace: String,
    #[command(flatten)]
    pub(super) ask: AdminArgs,
}

pub(super) fn run(arguments: &TapArgs) -> Result<Exit, AdminError> {
    let TapArgs { room, count, namespace, ask: node } = arguments;
    let path = format!("/api/rooms/{}/tap?namespace={}", encoded(room), encoded(namespace));
    for (number, line) in (1..).zip(admin_client::lines(node, &path)?) {
        let Ok(line) = line else { break };
        let text = if node.json {
            printable_json(line)
        } else {
            printable(format_line(&serde_json::from_str(&line).unwrap_or_default()))
        };
        if writeln!(std::io::stdout().lock(), "{text}").is_err() || Some(number) == *count {
            return Ok(Exit::Ok);
        }
    }
    print_error(format_args!("error: {}: the node ended", node.address()?));
    Ok(Exit::Unreachable)
}

fn format_line(line: &Value) -> String {
    if let Some(missed) = line["missed"].as_u64() {
        return format!("-- {missed} events were skipped because the output is read too slowly");
    }
    if let Some(gap) = line["gap"].as_object() {
        return format!("-- gap: the room continues at offset {} of epoch {}", gap["offset"], gap["epoch"]);
    }
    let offset = line["offset"].as_u64().map_or_else(|| "-".to_owned(), |offset| offset.to_string());
    let from = line["from"].as_str().map_or_else(String::new, |from| format!("  from {from}"));
    format!("{offset}  {}  {}{from}", line["event"].as_str().unwrap_or_default(), line["args"])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn events_skips_and_gaps_are_formatted() {
        let event = json!({"offset": 7, "epoch": "e", "event": "news", "args": ["hi", 1], "time_ms": 1, "from": "ann"});
        assert_eq!(format_line(&event), r#"7  news  ["hi",1]  from ann"#);
        assert_eq!(format_line(&json!({"event": "tick", "args": [], "time_ms": 1})), "-  tick  []");
        assert!(format_line(&json!({"missed": 3})).starts_with("-- 3 events"));
        assert!(format_line(&json!({"gap": {"epoch": "e", "offset": 9}})).contains("offset 9"));
    }
}
