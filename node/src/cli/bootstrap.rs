//! `starling bootstrap`: makes a node that waits for its peers serve without them. A restarted node hides its stored
//! events until it knows whether a peer erased them while it was down; the command ends that too.

use super::{
    Exit,
    admin_client::{self, AdminArgs, AdminError},
    print_line,
};
use crate::api::BootstrapReport;

pub(super) fn run(node: &AdminArgs) -> Result<Exit, AdminError> {
    let report: BootstrapReport = admin_client::post(node, "/api/cluster/bootstrap", &serde_json::json!({}))?;
    if node.json {
        print_line(serde_json::json!(report));
    } else if report.was_waiting {
        print_line("the node starts serving; nodes that reach it will join");
    } else if report.was_withholding {
        print_line("the instances show their old events again");
    } else {
        print_line("the node has already joined a cluster: nothing changed");
    }
    Ok(Exit::Ok)
}
