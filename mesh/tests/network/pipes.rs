//! Pipes between real nodes: data arrives intact or the pipe fails, budgets hold, and lanes are not blocked.
//!
//! The tests use real sockets and default timings. A hand-written peer sends the protocol violations.

use std::{
    sync::Mutex,
    time::{Duration, Instant},
};

use bytes::Bytes;
use mesh::{MAX_HEAD, NodeId, Pipe, PipeError, PipeUse, RefusalReason};

use crate::common::{
    Node, block, eventually, key,
    raw_peer::{LANE, PIECE, PIPE, PIPE_ACK, RawPeer, frame, raw},
    two, wait,
};

/// The maximum unacknowledged bytes of one pipe.
const WINDOW: usize = 32 << 10;

/// The next pipe that the node's handler got.
fn accepted(node: &Node) -> (Bytes, Pipe) {
    let mut pipes = Vec::new();
    wait("a pipe", Duration::from_secs(5), || {
        pipes.append(&mut node.seen().pipes);
        !pipes.is_empty()
    });
    assert_eq!(pipes.len(), 1);
    pipes.remove(0)
}

/// A pipe from node 0 to node 1, both ends.
fn pipe(nodes: &[Node; 2], what: PipeUse) -> [Pipe; 2] {
    let near = block(nodes[0].mesh.open_pipe(NodeId(1), what, Bytes::from_static(b"head"))).unwrap();
    let (head, far) = accepted(&nodes[1]);
    assert_eq!(head, "head");
    [near, far]
}

/// Reads a pipe to its end.
async fn all(pipe: &Pipe) -> Result<Vec<u8>, PipeError> {
    let mut whole = Vec::new();
    while let Some(piece) = pipe.recv().await? {
        pipe.took(piece.len()).await?;
        whole.extend_from_slice(&piece);
    }
    Ok(whole)
}

#[test]
fn large_transfers_arrive_intact_in_both_directions_at_once() {
    let nodes = two();
    for what in [PipeUse::Brief, PipeUse::LongLived] {
        let [near, far] = pipe(&nodes, what);
        let large: Bytes = (0..3_000_000_u32).map(|n| n.to_le_bytes()[n as usize % 3]).collect();
        // Both sides send and receive at once, and keep receiving until the other side has everything too.
        let whole: [Mutex<Vec<u8>>; 2] = Default::default();
        let take = async |pipe: &Pipe, whole: &Mutex<Vec<u8>>| {
            while let Some(piece) = pipe.recv().await.unwrap() {
                pipe.took(piece.len()).await.unwrap();
                whole.lock().unwrap().extend_from_slice(&piece);
            }
        };
        let complete = async {
            tokio::try_join!(near.send(large.clone()), far.send(large.clone())).unwrap();
            while whole.iter().any(|whole| whole.lock().unwrap().len() < large.len()) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            tokio::join!(near.finish(), far.finish());
        };
        block(async { tokio::join!(take(&near, &whole[0]), take(&far, &whole[1]), complete) });
        assert!(whole.iter().all(|whole| *whole.lock().unwrap() == large));
    }
}

#[test]
fn a_dropped_pipe_is_never_mistaken_for_a_finished_one() {
    let nodes = two();
    let [near, far] = pipe(&nodes, PipeUse::Brief);
    block(near.send(Bytes::from_static(b"half"))).unwrap();
    drop(near);
    let end = block(all(&far));
    assert_eq!(end, Err(PipeError::Lost));
    let [near, far] = pipe(&nodes, PipeUse::Brief);
    block(async {
        near.send(Bytes::from_static(b"whole")).await.unwrap();
        near.finish().await;
    });
    drop(near);
    assert_eq!(block(all(&far)), Ok(b"whole".to_vec()));
    // In the other direction, the sender gets an error when the receiver drops the pipe.
    let [near, far] = pipe(&nodes, PipeUse::Brief);
    drop(far);
    let result = block(async { tokio::try_join!(near.send(vec![0; 4 * WINDOW].into()), near.recv()) });
    assert_eq!(result, Err(PipeError::Lost));
}

#[test]
fn opening_fails_immediately_without_a_link_or_capacity() {
    let nodes = two();
    let open = |to, head: usize| block(nodes[0].mesh.open_pipe(NodeId(to), PipeUse::Brief, vec![0; head].into()));
    assert_eq!(open(7, 0).unwrap_err(), PipeError::NoLink);
    assert_eq!(open(1, MAX_HEAD + 1).unwrap_err(), PipeError::TooLarge);
    assert!(open(1, MAX_HEAD).is_ok());
    let open = async || nodes[0].mesh.open_pipe(NodeId(1), PipeUse::Brief, Bytes::new()).await;
    let mut held = Vec::new();
    let refusal = block(async {
        loop {
            match open().await {
                Ok(pipe) => held.push(pipe),
                Err(error) => return error,
            }
        }
    });
    assert_eq!((refusal, held.len()), (PipeError::Full, 2_048));
    assert!(nodes[0].request(1, "echo", Duration::from_secs(10)).is_ok(), "a request still gets a stream");
    held.pop();
    assert!(block(open()).is_ok());
}

#[test]
fn the_windows_of_a_link_grow_with_its_long_lived_pipes() {
    const PIPES: usize = 12_000;
    let nodes = two();
    // Each pipe gets 1 KiB that is never read. The total exceeds a new link's QUIC flow control windows.
    let open = async || {
        let pipe = nodes[0].mesh.open_pipe(NodeId(1), PipeUse::LongLived, Bytes::new()).await.unwrap();
        pipe.send(vec![0; 1_024].into()).await.unwrap();
        pipe
    };
    let held = block(async {
        let mut held = Vec::new();
        for _ in 0..PIPES {
            held.push(open().await);
        }
        held
    });
    assert!(nodes[0].request(1, "echo", Duration::from_secs(10)).is_ok(), "a request still gets through");
    drop(held);
}

#[test]
fn unread_pipes_stop_at_their_budget_and_do_not_block_lanes() {
    const PIPES: usize = 200;
    let nodes = two();
    let before = nodes[0].mesh.stats().pipe_bytes_sent;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    for what in [PipeUse::Brief, PipeUse::LongLived] {
        for _ in 0..PIPES {
            let mesh = nodes[0].mesh.clone();
            runtime.spawn(async move {
                let pipe = mesh.open_pipe(NodeId(1), what, Bytes::new()).await.unwrap();
                let _ = pipe.send(vec![0; 1 << 20].into()).await;
            });
        }
    }
    let sent = || usize::try_from(nodes[0].mesh.stats().pipe_bytes_sent - before).unwrap();
    let (mut last, mut since) = (0, Instant::now());
    eventually("the pipes to stop", || {
        if sent() != last {
            (last, since) = (sent(), Instant::now());
        }
        last > 1 << 20 && since.elapsed() > Duration::from_millis(500)
    });
    // The bound is a budget of 1 MiB for each `PipeUse`, plus the 1 KiB that each pipe may send outside the budget.
    let most = (2 << 20) + 2 * PIPES * 1_024;
    assert!(last > 1 << 20 && last <= most, "{last} bytes in flight, of at most {most}");

    let frame = Bytes::from(vec![7; 16 << 10]);
    let start = Instant::now();
    for n in 1..=1_000 {
        while nodes[0].mesh.send(NodeId(1), 2, frame.clone()).is_err() {
            std::thread::sleep(Duration::from_millis(1));
        }
        assert!(start.elapsed() < Duration::from_secs(10), "{n} frames");
    }
    eventually("16 MB of a room", || nodes[1].received(0, 2) == 1_000);
    eprintln!("{last} bytes were stalled in pipes, 16 MB of a room took {:?}", start.elapsed());
    assert!(nodes[0].request(1, "echo", Duration::from_secs(10)).is_ok());
    // Dropped pipes release their budget.
    drop(runtime);
    nodes[1].seen().pipes.clear();
    let [near, far] = pipe(&nodes, PipeUse::LongLived);
    let (sent, taken) = block(async { tokio::join!(near.send(vec![1; WINDOW].into()), far.recv()) });
    assert!(sent.is_ok() && taken.unwrap().is_some());
}

#[test]
fn a_protocol_violation_closes_the_pipe_but_not_the_link() {
    let nodes = two();
    let peer = RawPeer::new(&key(), 9);
    let (connection, _control) = peer.link(&nodes[0], 9, 1);
    let open_with = |bytes: &[u8]| {
        peer.run(async {
            let (mut send, recv) = connection.open_bi().await.unwrap();
            let _ = send.write_all(bytes).await;
            (send, recv)
        })
    };
    let counted = || nodes[0].refused(RefusalReason::Question);
    let heads = [
        ("no use", frame(PIPE, b"")),
        ("an unknown use", frame(PIPE, &[9])),
        ("a head beyond the limit", frame(PIPE, &vec![0; MAX_HEAD + 2])),
    ];
    for (number, (what, bytes)) in (1..).zip(heads) {
        let _stream = open_with(&bytes);
        eventually(what, || counted() == number);
    }
    assert!(nodes[0].seen().pipes.is_empty());

    let piece = |len: usize| frame(PIECE, &vec![1; len]);
    let bodies = [
        ("more than a window of unacknowledged bytes", [piece(16 << 10), piece(16 << 10), piece(1)].concat()),
        ("a piece beyond the limit", piece((16 << 10) + 1)),
        ("a length beyond any limit", raw(u32::MAX, PIECE, 1, 0, b"")),
        ("an empty piece", piece(0)),
        ("an ack for bytes that were never sent", frame(PIPE_ACK, &1_u32.to_be_bytes())),
        ("an ack without a number", frame(PIPE_ACK, b"")),
        ("a lane in a pipe", frame(LANE, &[0])),
        ("a pipe in a pipe", frame(PIPE, &[0])),
    ];
    for (what, bytes) in bodies {
        let before = counted();
        let _stream = open_with(&[frame(PIPE, b"\0head"), bytes].concat());
        let (head, pipe) = accepted(&nodes[0]);
        assert_eq!(head, "head");
        let end = block(async {
            loop {
                match pipe.recv().await {
                    Ok(Some(_)) => {}
                    end => return end,
                }
            }
        });
        assert_eq!(end, Err(PipeError::Malformed), "{what}");
        assert_eq!(counted(), before + 1, "{what}");
    }
    let (mut truncated, _recv) = open_with(&[frame(PIPE, b"\x01"), piece(10)[..12].to_vec()].concat());
    truncated.finish().unwrap();
    assert_eq!(block(accepted(&nodes[0]).1.recv()), Err(PipeError::Malformed), "a truncated piece");
    assert!(connection.close_reason().is_none() && nodes[0].linked(9, 1));
    connection.close(0_u32.into(), b"");
}
