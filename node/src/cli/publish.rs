//! `starling publish ROOM EVENT JSON`: publishes an event to a room from a shell.

use clap::Args;
use serde_json::{Value, json};

use super::{
    Exit,
    admin_client::{self, AdminArgs, AdminError},
    print_error, print_line,
};

#[derive(Debug, Args)]
pub(super) struct PublishArgs {
    /// The room.
    room: String,
    /// The event name.
    event: String,
    /// Arguments of the event, each a JSON value: text needs its own quotes, as in '"hello"'.
    #[arg(value_name = "JSON")]
    args: Vec<String>,
    /// The room's namespace.
    #[arg(long, value_name = "NAME", default_value = "/")]
    namespace: String,
    /// Idempotency key: a repeat with the same id within two minutes has no effect.
    #[arg(long)]
    id: Option<String>,
    #[command(flatten)]
    pub(super) ask: AdminArgs,
}

pub(super) fn run(arguments: &PublishArgs) -> Result<Exit, AdminError> {
    let PublishArgs { room, event, args, namespace, id, ask: node } = arguments;
    let mut values: Vec<Value> = Vec::with_capacity(args.len());
    for text in args {
        match serde_json::from_str(text) {
            Ok(value) => values.push(value),
            Err(error) => {
                print_error(format_args!(
                    "error: {text:?} is not JSON: {error}; text needs its own quotes: '\"{text}\"'"
                ));
                return Ok(Exit::Usage);
            }
        }
    }
    let request = json!({"namespace": namespace, "room": room, "event": event, "args": values, "id": id});
    let position: Value = admin_client::post(node, "/api/publish", &request)?;
    if node.json {
        print_line(position);
    } else if let (Some(epoch), Some(offset)) = (position["epoch"].as_str(), position["offset"].as_u64()) {
        print_line(format_args!("published to {room} at offset {offset} of epoch {epoch}"));
    } else {
        print_line(format_args!("published to {room}, which keeps no history"));
    }
    Ok(Exit::Ok)
}
