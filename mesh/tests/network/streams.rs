//! Streams between real nodes: data arrives intact or the stream fails, and stalled streams block nothing else.

use std::{io::ErrorKind, time::Duration};

use bytes::Bytes;
use mesh::{NodeId, PipeError, Stream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::common::{Node, block, two, wait};

/// A stream from node 0 to node 1, both ends.
fn stream(nodes: &[Node; 2]) -> [Stream; 2] {
    let near = block(nodes[0].mesh.open_stream(NodeId(1), "head".into())).unwrap();
    wait("a stream", Duration::from_secs(20), || !nodes[1].seen().streams.is_empty());
    let (head, far) = nodes[1].seen().streams.remove(0);
    assert_eq!(head, "head");
    [near, far]
}

#[test]
fn stalled_streams_leave_room_for_requests_and_for_other_streams() {
    let nodes = two();
    // Together they hold more than the windows of a link without streams.
    let mut stalled: Vec<_> = (0..24).map(|_| stream(&nodes)).collect();
    for [near, _] in &mut stalled {
        block(near.write_all(&vec![0; 500 << 10])).unwrap();
    }
    let ([mut near, mut far], mut received) = (stream(&nodes), Vec::new());
    let large: Bytes = (0..3_000_000_u32).map(|n| n.to_le_bytes()[n as usize % 3]).collect();
    let send = async { near.write_all(&large).await.and(near.shutdown().await) };
    block(async { tokio::try_join!(send, far.read_to_end(&mut received)) }).unwrap();
    assert!(received == large);
    assert_eq!(block(nodes[0].mesh.request(NodeId(1), "echo".into(), Duration::from_secs(20))).unwrap(), "echo");
}

#[test]
fn a_dropped_stream_is_reset_and_frees_its_place() {
    let nodes = two();
    let mut open: Vec<_> = (0..128).map(|_| stream(&nodes)).collect();
    assert_eq!(block(nodes[0].mesh.open_stream(NodeId(1), Bytes::new())).unwrap_err(), PipeError::Full);
    let [near, mut far] = open.remove(0);
    drop(near);
    assert_eq!(block(far.read_u8()).unwrap_err().kind(), ErrorKind::ConnectionReset);
    drop(far);
    stream(&nodes);
}
