//! The cluster's DNS server, which resolves the addresses of services and pods.
//!
//! Invariants: responses reflect the current table and are valid for [`TTL`] seconds; an unknown name gets NXDOMAIN, so
//! that resolvers continue with their search list.

use std::net::Ipv4Addr;

use anyhow::{Context as _, Result};
use hickory_proto::op::{Message, OpCode, ResponseCode};
use hickory_proto::rr::rdata::A;
use hickory_proto::rr::{RData, Record, RecordType};
use tokio::net::UdpSocket;

use crate::services::Names;

/// The default TTL of CoreDNS, in seconds.
const TTL: u32 = 5;

/// Binds the DNS port on this address.
pub(crate) async fn open(address: Ipv4Addr) -> Result<UdpSocket> {
    UdpSocket::bind((address, 53)).await.context("cannot bind the DNS port")
}

/// Serves queries forever. `names` maps each query packet to its response.
pub(crate) async fn serve(socket: UdpSocket, names: impl Fn(&[u8]) -> Option<Vec<u8>>) {
    let mut request = [0; 1500];
    loop {
        if let Ok((length, from)) = socket.recv_from(&mut request).await
            && let Some(response) = names(&request[..length])
        {
            // The resolver retries if the response is lost.
            let _ = socket.send_to(&response, from).await;
        }
    }
}

/// The response to one query packet; `None` if the packet is malformed.
pub(crate) fn respond(names: &Names, request: &[u8]) -> Option<Vec<u8>> {
    let request = Message::from_vec(request).ok()?;
    let query = request.queries.first()?;
    let mut response = Message::response(request.metadata.id, OpCode::Query);
    response.metadata.authoritative = true;
    response.metadata.recursion_desired = request.metadata.recursion_desired;
    response.add_query(query.clone());
    match names.get(query.name().to_ascii().to_lowercase().trim_end_matches('.')) {
        Some(addresses) if query.query_type() == RecordType::A => {
            let record = |address: &Ipv4Addr| Record::from_rdata(query.name().clone(), TTL, RData::A(A(*address)));
            response.add_answers(addresses.iter().map(record));
        }
        Some(_) => {}
        None => response.metadata.response_code = ResponseCode::NXDomain,
    }
    response.to_vec().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use hickory_proto::op::Query;
    use hickory_proto::rr::Name;

    fn resolve(name: &str, kind: RecordType) -> (ResponseCode, usize) {
        let names = Names::from([("a.svc".to_owned(), vec![Ipv4Addr::LOCALHOST, Ipv4Addr::BROADCAST])]);
        let mut request = Message::query();
        request.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
        let response = Message::from_vec(&respond(&names, &request.to_vec().unwrap()).unwrap()).unwrap();
        assert_eq!(response.metadata.id, request.metadata.id);
        (response.metadata.response_code, response.answers.len())
    }

    #[test]
    fn a_known_name_has_its_addresses_an_unknown_one_does_not_exist() {
        assert_eq!(resolve("A.svc.", RecordType::A), (ResponseCode::NoError, 2));
        assert_eq!(resolve("a.svc.", RecordType::AAAA), (ResponseCode::NoError, 0));
        assert_eq!(resolve("b.svc.", RecordType::A), (ResponseCode::NXDomain, 0));
        assert!(respond(&Names::new(), b"nonsense").is_none());
    }
}
