//! Tests of a node between the start of its shards and the first event of its mesh.

use mesh::{NodeId, room::RoomKey, slot::Scan, wire::request::Part};
use tokio::sync::{mpsc, oneshot};

use super::*;
use crate::{
    config::Sources,
    shard::{
        handler::NoHandler,
        message::{AdminMessage, StoredRequest},
    },
};

#[tokio::test]
async fn a_request_that_precedes_every_event_of_the_mesh_opens_no_slot_alone() {
    let text = "store.kind = 'memory'\nserver.shards = 1\nworkers.enabled = true";
    let mut config = NodeConfig::load(&Sources::of_text(Some(text)), "").unwrap();
    config.cluster.seeds.push("127.0.0.1:9".to_owned());
    let settings = Settings::new(config);
    let keys = ClusterKeys::from(mesh::ClusterKey::from_bytes(&(0..32).map(|n| n * 7).collect::<Vec<u8>>()).unwrap());
    // The mesh is bound but never runs.
    let driver = mesh::bind(mesh::Config::new(NodeId(0), "gw-0", 1, keys, ([127, 0, 0, 1], 0).into())).unwrap();
    let opened = open_store(&settings).unwrap();
    let (context, ..) = assemble(settings, Arc::new(NoHandler), &opened, (Some(driver.handle()), None), None).unwrap();
    let slots = slots::restore(&context, &opened, 0).unwrap();
    let mut gateway = Gateway::new(context, 0, slots);

    let (slot, (replies, _receiver)) = (RoomKey::new("/", "a").slot(), mpsc::channel(1));
    let request = StoredRequest::Scan(slot, Scan::message(1));
    gateway.handle(Message::Admin(AdminMessage::Stored { request, replies }), clock::now());
    let (reply, report) = oneshot::channel();
    gateway.handle(Message::Admin(AdminMessage::Seats { slot, reply }), clock::now());
    assert_eq!(report.await.unwrap().part, Part::None);
}
