//! `starling bootstrap`: makes a node that waits for its peers serve without them.

use super::{
    Exit,
    admin_client::{self, AdminArgs},
    print_line,
};
use crate::api::BootstrapReport;

/// Sends the request and prints its effect.
pub(super) fn run(node: &AdminArgs) -> Exit {
    match admin_client::post::<BootstrapReport>(node, "/api/cluster/bootstrap", &serde_json::json!({})) {
        Ok(report) if node.json => print_line(serde_json::json!(report)),
        Ok(BootstrapReport { was_waiting: true }) => {
            print_line("the node starts serving; nodes that reach it will join");
        }
        Ok(BootstrapReport { was_waiting: false }) => {
            print_line("the node has already joined a cluster: nothing changed");
        }
        Err(error) => return admin_client::report_error(node, &error),
    }
    Exit::Ok
}
