//! `starling sockets`: lists connected sockets with their users and rooms.

use clap::Args;

use super::{
    Exit,
    admin_client::{self, AdminArgs, AdminError},
    print_line,
    rooms::names,
};
use crate::logging::terminal::printable;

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
    pub(super) ask: AdminArgs,
}

pub(super) fn run(arguments: &SocketsArgs) -> Result<Exit, AdminError> {
    let SocketsArgs { room, user, namespace, ask: node } = arguments;
    let filters = [("namespace", Some(namespace)), ("room", room.as_ref()), ("user", user.as_ref())];
    admin_client::print_pages(node, "/api/sockets", &filters, |page| {
        for socket in page["sockets"].as_array().into_iter().flatten() {
            let text = |key: &str| socket[key].as_str().unwrap_or("-").to_owned();
            print_line(printable(format_args!("{}  {}  {}", text("id"), text("user"), names(&socket["rooms"]))));
        }
    })
}
