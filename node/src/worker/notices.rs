//! Reads the notices that follow a `HELLO`. Each is a numbered bulk operation that only names a target.

use bytes::BytesMut;

use super::{
    ProtocolError,
    command::{Command, Hello, Notices},
    decode::decode,
    losses::RoomRecord,
};

pub(crate) struct NoticeReader {
    unread: u32,
    position: Option<u64>,
    record: RoomRecord,
}

impl NoticeReader {
    /// Returns `None` for a worker that sends no notices.
    pub(crate) fn after(hello: &Hello) -> Option<NoticeReader> {
        let Notices { after, count } = hello.backlog?.notices?;
        Some(NoticeReader { unread: count, position: None, record: RoomRecord::after(after) })
    }

    /// Takes notices from `buffer`, and returns whether it has all of them.
    pub(crate) fn read(&mut self, buffer: &mut BytesMut) -> Result<bool, ProtocolError> {
        while self.unread > 0
            && let Some(command) = decode(buffer)?
        {
            match (self.position.take(), command) {
                (None, Command::Resent(position)) => self.position = Some(position),
                (Some(position), Command::Bulk(bulk)) => {
                    self.record.insert(position, &bulk.target.namespace, &bulk.target.rooms);
                    self.unread -= 1;
                }
                _ => return Err(ProtocolError::Notices),
            }
        }
        Ok(self.unread == 0)
    }

    pub(crate) fn finish(self) -> Box<RoomRecord> {
        Box::new(self.record)
    }
}
