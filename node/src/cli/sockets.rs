//! `starling sockets`: lists connected sockets with their users and rooms.

use clap::Args;

use super::{
    Exit,
    admin_client::{self, AskArgs},
    rooms::names,
    say,
};
use crate::util::terminal::printable;

#[derive(Debug, Args)]
pub(super) struct SocketsArgs {
    /// Only members of this room.
    #[arg(long)]
    room: Option<String>,
    /// Only sockets of this user.
    #[arg(long, conflicts_with = "room")]
    user: Option<String>,
    /// The namespace to list.
    #[arg(long, value_name = "NAME", default_value = "/")]
    namespace: String,
    #[command(flatten)]
    ask: AskArgs,
}

pub(super) fn run(arguments: &SocketsArgs) -> Exit {
    let SocketsArgs { room, user, namespace, ask: node } = arguments;
    let wanted = [("namespace", Some(namespace)), ("room", room.as_ref()), ("user", user.as_ref())];
    admin_client::pages(node, "/api/sockets", &wanted, |page| {
        for socket in page["sockets"].as_array().into_iter().flatten() {
            let text = |key: &str| socket[key].as_str().unwrap_or("-").to_owned();
            say(printable(format_args!("{}  {}  {}", text("id"), text("user"), names(&socket["rooms"]))));
        }
    })
}
