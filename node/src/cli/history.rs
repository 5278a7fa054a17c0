//! `starling history`: backs up and restores a running cluster, and exports and imports the store of a stopped node.
//! All four use one file format. It also lists and erases what a running cluster stores.
//!
//! Invariants:
//! - A store that is in use is not touched. A store that was closed cleanly is closed cleanly again, with each slot's
//!   resume state.
//! - An export file is complete or absent: it is written under a temporary name and then renamed.
//! - An import that fails leaves nothing behind.

mod backup;
mod cluster;
mod export;
mod import;
mod input;
mod newest;
mod output;
mod progress;
mod restore;
pub(super) mod stored;
mod verify;

use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::json;

use super::{
    Exit, HistoryArgs, HistoryCommand,
    admin_client::{AdminArgs, AdminError, report_error},
    fail, print_error, print_line,
};
use crate::{cli::archive::Totals, state::offline_store::OfflineStore};

#[derive(Debug, Args)]
pub(super) struct FileArgs {
    /// The backup; `-` for standard output or input.
    file: PathBuf,
    #[command(flatten)]
    node: AdminArgs,
}

struct Summary {
    rooms: usize,
    totals: Totals,
    /// Whether the store was closed cleanly, so that its epochs continue.
    clean: bool,
    /// The messages that an export left out.
    damaged: u64,
    /// The exported store had to be rebuilt, so an unknown number of messages may be missing.
    was_rebuilt: bool,
}

pub(super) fn run(command: &HistoryCommand) -> Exit {
    let (verb, to_stdout, dir, summary) = match command {
        HistoryCommand::List(args) => return stored::list(args).unwrap_or_else(|error| report(&args.node, &error)),
        HistoryCommand::Erase(args) => return stored::erase(args).unwrap_or_else(|error| report(&args.node, &error)),
        HistoryCommand::Backup(args) => return backup::run(args).unwrap_or_else(|error| report(&args.node, &error)),
        HistoryCommand::Restore(args) => return restore::run(args).unwrap_or_else(|error| report(&args.node, &error)),
        HistoryCommand::Export { file, dir } => {
            ("exported", file.is_none(), dir, export::run(&dir.data_dir, file.as_deref()))
        }
        HistoryCommand::Import { file, dir } => ("imported", false, dir, import::run(&dir.data_dir, file)),
    };
    let summary = match summary {
        Ok(summary) => summary,
        Err(error) => return fail(format_args!("{error:#}")),
    };
    let text = format_summary(verb, dir, &summary);
    // If the export went to standard output, print the summary to standard error.
    if to_stdout {
        print_error(text);
    } else {
        print_line(text);
    }
    if summary.damaged > 0 {
        return fail(format_args!("the export is usable, but lacks {} damaged messages", summary.damaged));
    }
    if summary.was_rebuilt {
        return fail(format_args!("the export is usable, but may lack messages that the damaged store has lost"));
    }
    Exit::Ok
}

fn report(node: &AdminArgs, error: &anyhow::Error) -> Exit {
    print_error(format_args!("error: {error}"));
    if let Some(cause) = error.downcast_ref::<AdminError>() {
        return report_error(node, cause);
    }
    error.chain().skip(1).for_each(|cause| print_error(format_args!("error: {cause}")));
    Exit::Failed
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

fn open_store(dir: &Path) -> anyhow::Result<OfflineStore> {
    refuse_if_in_use(dir)?;
    let store = OfflineStore::open(dir)?;
    if store.was_rebuilt() {
        print_error("warning: the store was damaged and was rebuilt from its segments; messages may be missing");
    }
    Ok(store)
}
