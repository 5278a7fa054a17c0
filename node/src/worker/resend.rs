//! Encodes an operation for all nodes as its worker would resend it.

use super::{
    command::{Broadcast, Bulk, BulkAction, Change, Command, Publish, Target},
    decode::{FOR_REPLAY, LOCAL},
    event::{Writer, narrow},
    packet::Packet,
};

const BROADCAST: u8 = 73;
const BULK_JOIN: u8 = 75;
const BULK_LEAVE: u8 = 76;
const BULK_DISCONNECT: u8 = 77;
const PUBLISH: u8 = 78;
const PARK: u8 = 93;
const RESENT: u8 = 105;

/// The value of the unused field `seq` of a broadcast frame.
const SEQ: u64 = 0;

/// Appends `RESENT` and the frame of a command for which [`Command::is_shared`] holds. A `PUBLISH` becomes a marker.
#[expect(clippy::wildcard_enum_match_arm, reason = "the other commands are not for all nodes")]
pub(super) fn encode(position: u64, command: &Command, out: &mut Vec<u8>) {
    put_frame(out, |frame| _ = frame.kind(RESENT).u64(position));
    put_frame(out, |frame| match command {
        Command::Broadcast(Broadcast { target, packet, .. }) => {
            put_target(frame.kind(BROADCAST), target, 0);
            put_packet(frame.u64(SEQ), packet);
        }
        Command::Publish(Publish {
            number, room, is_for_replay, broadcast: Broadcast { target, packet, .. }, ..
        }) => {
            frame.kind(PUBLISH).u32(0).u64(*number).str(&target.namespace).str(room);
            put_except(frame, target, if *is_for_replay { FOR_REPLAY } else { 0 }, true);
            put_packet(frame.u64(SEQ), packet);
        }
        Command::Bulk(Bulk { target, action: BulkAction::Membership(change), .. }) => {
            put_target(frame.kind(if matches!(change, Change::Join(_)) { BULK_JOIN } else { BULK_LEAVE }), target, 0);
            frame.names(change.rooms());
        }
        Command::Bulk(Bulk { target, action: BulkAction::Disconnect { close }, .. }) => {
            put_target(frame.kind(BULK_DISCONNECT), target, u8::from(*close));
        }
        Command::Park { namespace, socket, park } => {
            frame.kind(PARK).str(namespace).str(socket);
            frame.u64(park.claim).u64(park.last).u32(park.changes).bytes(&park.state);
        }
        _ => {}
    });
}

fn put_frame(out: &mut Vec<u8>, put_fields: impl FnOnce(&mut Writer<'_>)) {
    let start = out.len();
    put_fields(Writer(out).u32(0));
    let length = narrow(out.len() - start - 4);
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
}

fn put_target(frame: &mut Writer<'_>, target: &Target, flags: u8) {
    frame.str(&target.namespace).names(&target.rooms);
    put_except(frame, target, if target.local { flags | LOCAL } else { flags }, false);
}

fn put_except(frame: &mut Writer<'_>, target: &Target, flags: u8, has_type_flags: bool) {
    let mut except = target.except.clone();
    let type_flags = target.types.put(&mut except, has_type_flags);
    frame.names(&except).0.push(flags | type_flags);
}

fn put_packet(frame: &mut Writer<'_>, packet: &Packet) {
    let (text, attachments) = packet.parts();
    frame.str(text).u32(narrow(attachments.len()));
    for attachment in attachments {
        frame.bytes(attachment);
    }
}
