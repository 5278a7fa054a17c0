//! `starling console`: prints the address of the console, with the key that opens it.
//!
//! Invariant: the key is in the fragment, which a browser sends to no server.

use super::{
    Exit,
    admin_client::{self, AdminArgs, AdminError},
    print_line,
};

pub(super) fn run(node: &AdminArgs) -> Result<Exit, AdminError> {
    // This fails if the console would not open.
    admin_client::get::<serde_json::Value>(node, "/api/workers")?;
    let fragment = node.key()?.map(|key| format!("#key={}", admin_client::encoded(&key)));
    let authority = node.address()?.trim_start_matches("http://").trim_end_matches('/');
    let url = format!("http://{authority}/{}", fragment.unwrap_or_default());
    print_line(if node.json { serde_json::json!({ "url": url }).to_string() } else { url });
    Ok(Exit::Ok)
}
