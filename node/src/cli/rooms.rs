//! `starling rooms`: lists the rooms that have members, with their member counts.

use clap::Args;
use serde_json::Value;

use super::{
    Exit,
    admin_client::{self, AdminArgs, AdminError},
    print_line,
};
use crate::logging::terminal::printable;

#[derive(Debug, Args)]
pub(super) struct RoomsArgs {
    /// The namespace to list.
    #[arg(long, value_name = "NAME", default_value = "/")]
    namespace: String,
    #[command(flatten)]
    pub(super) ask: AdminArgs,
}

pub(super) fn run(arguments: &RoomsArgs) -> Result<Exit, AdminError> {
    let RoomsArgs { namespace, ask: node } = arguments;
    admin_client::print_pages(node, "/api/rooms", &[("namespace", Some(namespace))], |page| {
        for room in page["rooms"].as_array().into_iter().flatten() {
            let sockets = room["sockets"].as_u64().unwrap_or_default();
            print_line(format_args!("{sockets:>7}  {}", printable(room["room"].as_str().unwrap_or_default())));
        }
    })
}

/// Joins a JSON array of room names with spaces.
pub(super) fn names(rooms: &Value) -> String {
    rooms.as_array().into_iter().flatten().filter_map(Value::as_str).collect::<Vec<_>>().join(" ")
}
