//! Runs the `COUNT` and `LIST` requests of one link, concurrently.
//!
//! Invariant: the queue is bounded, because each request holds a share of its link's budget until its reply.

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use mesh::room::RoomKey;
use serde_json::value::to_raw_value;
use tokio::sync::mpsc::UnboundedReceiver;

use crate::{
    shard::{
        audience::EVERYONE,
        context::Context,
        room_users::{self, PAGE_MAX, WAIT_MAX},
    },
    worker::{
        batch::Share,
        command::{Query, QueryKind},
        event::Event,
        link::Link,
        rooms,
    },
};

/// Serves the queue for as long as the link lasts.
pub(super) async fn run<T>(context: &Context, link: &Link, mut queue: UnboundedReceiver<(Query, Share)>) -> T {
    let queries = stream::poll_fn(|cx| queue.poll_recv(cx));
    queries.for_each_concurrent(None, |(query, share)| reply(context, link, query, share)).await;
    std::future::pending().await
}

async fn reply(context: &Context, link: &Link, Query { request, kind, scope }: Query, _share: Share) {
    let everyone = || RoomKey::new(&scope.namespace, EVERYONE);
    let room = scope.room.as_ref().map_or_else(everyone, |room| rooms::room_key(&scope.namespace, room));
    let wait = Duration::from_millis(scope.timeout_ms).min(WAIT_MAX);
    let result = match kind {
        QueryKind::Count => to_raw_value(&room_users::count(context, &room, wait).await),
        QueryKind::List if (1..=PAGE_MAX).contains(&scope.limit) => {
            to_raw_value(&room_users::list(context, &room, scope.after.unwrap_or_default(), scope.limit, wait).await)
        }
        QueryKind::List => return link.send_error(request, "bad_request", "limit: must be from 1 to 1000"),
    };
    match result {
        Ok(json) => link.send(Event::RawReply(request, &json)),
        Err(error) => link.send_error(request, "internal", &error.to_string()),
    }
}
