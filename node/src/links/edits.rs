//! Runs the `REMOVE` and `REPLACE` requests of one link, one after another.
//!
//! Invariant: the queue is bounded, because each request holds a share of its link's budget until its reply.

use serde_json::json;
use tokio::sync::mpsc::UnboundedReceiver;

use crate::{
    formats::envelope,
    logging::log_limit::warn_limited,
    shard::{
        context::Context,
        handler::{Code, Refused},
        stored_history::StoredHistory,
    },
    worker::{batch::Share, command::Edit, event::Event, link::Link},
};

/// Serves the queue for as long as the link lasts.
pub(super) async fn run<T>(context: &Context, link: &Link, mut queue: UnboundedReceiver<(Edit, Share)>) -> T {
    while let Some((edit, _share)) = queue.recv().await {
        match apply(context, &edit).await {
            Ok(found) => link.send(Event::Reply(edit.request, &json!({"found": found}))),
            Err(why) => {
                warn_limited!(reason = %why.message, "refused a worker's request to edit a message");
                link.send_error(edit.request, why.code.as_str(), &why.message);
            }
        }
    }
    std::future::pending().await
}

async fn apply(context: &Context, Edit { room, epoch, offset, packet, .. }: &Edit) -> Result<bool, Refused> {
    let content = packet.as_ref().map(|packet| packet.frames().clone());
    if let Some(content) = &content {
        if content.len() > context.settings().session.max_payload {
            return Err(Refused::new(Code::TooLarge, "the event is larger than socketio.max_payload"));
        }
        let (event, _) = envelope::event_of(content, room.namespace())
            .ok_or_else(|| Refused::bad_request("the packet is no event of the room's namespace"))?;
        context.names.event(&event).map_err(Refused::bad_request)?;
    }
    StoredHistory::of(context).edit(room, (epoch, *offset), content).await
}
