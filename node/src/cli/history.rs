//! `starling history`: exports the store of a stopped node to a file, and imports such a file.
//!
//! Invariants:
//! - A store that is in use is not touched. A store that was closed cleanly is closed cleanly again, with each slot's
//!   resume state.
//! - An export file is complete or absent: it is written under a temporary name and then renamed.
//! - An import that fails leaves nothing behind.

mod export;
mod import;
mod input;
mod offline;

use std::path::Path;

use serde_json::json;

use super::{Exit, HistoryArgs, HistoryCommand, print_error, print_line};
use crate::cli::archive::Totals;

/// The summary of an export or import.
struct Summary {
    rooms: usize,
    totals: Totals,
    /// Whether the store was closed cleanly, so that its epochs continue.
    clean: bool,
    /// The messages that an export left out.
    damaged: u64,
}

pub(super) fn run(command: &HistoryCommand) -> Exit {
    let (verb, to_stdout, dir, summary) = match command {
        HistoryCommand::Export { file, dir } => {
            ("exported", file.is_none(), dir, export::run(&dir.data_dir, file.as_deref()))
        }
        HistoryCommand::Import { file, dir } => ("imported", false, dir, import::run(&dir.data_dir, file)),
    };
    match summary {
        Ok(summary) => {
            let text = format_summary(verb, dir, &summary);
            // If the export went to standard output, print the summary to standard error.
            if to_stdout {
                print_error(text);
            } else {
                print_line(text);
            }
            if summary.damaged > 0 {
                print_error(format_args!(
                    "error: the export is usable, but lacks {} damaged messages",
                    summary.damaged
                ));
                return Exit::Failed;
            }
            Exit::Ok
        }
        Err(error) => {
            print_error(format_args!("error: {error:#}"));
            Exit::Failed
        }
    }
}

fn format_summary(verb: &str, dir: &HistoryArgs, summary: &Summary) -> String {
    let Summary { rooms, totals: Totals { messages, slots }, clean, .. } = summary;
    if dir.json {
        return json!({ "rooms": rooms, "messages": messages, "slots": slots, "clean": clean }).to_string();
    }
    let epochs = if *clean { "their epochs go on" } else { "not closed cleanly, so they get new epochs" };
    format!("{verb} {messages} messages of {rooms} rooms; {epochs}")
}

/// Fails if a running node uses the data directory.
fn refuse_if_in_use(dir: &Path) -> anyhow::Result<()> {
    let in_use = persistence::is_in_use(dir)?;
    anyhow::ensure!(!in_use, "{} is in use by a running node: stop it first", dir.display());
    Ok(())
}
