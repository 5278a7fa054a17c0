//! Applies the node's limits to a client that opens a session.

use http::Request;

use super::remote_addr::ClientInfo;
use crate::{
    runtime::clock,
    state::{
        NodeState,
        admission::{AdmissionError, NewSession},
    },
};

pub(super) fn admit<B>(
    node: &NodeState,
    client: &ClientInfo,
    request: &Request<B>,
) -> Result<NewSession, AdmissionError> {
    let new_session = node.admit(client.address, request, clock::now())?;
    Ok(NewSession { forwarded_for: client.other_visitor(), ..new_session })
}
