//! socketioxide with two handlers: `join(room)`, acked, and `publish(room, payload)`, which sends event `m` to the
//! room.
//!
//! All defaults: the multi-threaded runtime, its own buffers, and the in-memory adapter unless there is a Redis.

use std::net::SocketAddr;

use anyhow::Context as _;
use clap::Parser;
use socket2::{Domain, Socket, Type};
use socketioxide::SocketIo;
use socketioxide::adapter::Adapter;
use socketioxide::extract::{AckSender, Data, SocketRef};
use socketioxide_redis::drivers::redis::redis_client;
use socketioxide_redis::{RedisAdapter, RedisAdapterCtr};

/// The listen backlog.
const BACKLOG: i32 = 4096;

/// A room server made with socketioxide.
#[derive(Debug, Parser)]
struct Args {
    /// Address to listen on.
    #[arg(long)]
    listen: SocketAddr,
    /// The Redis through which servers share rooms, as redis://host:port.
    #[arg(long)]
    redis: Option<String>,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    rlimit::increase_nofile_limit(u64::MAX).context("cannot raise the limit of open files")?;
    let app = match &args.redis {
        None => {
            let (layer, io) = SocketIo::new_layer();
            io.ns("/", handle_connect);
            axum::Router::new().layer(layer)
        }
        Some(url) => {
            let client = redis_client::Client::open(format!("{url}?protocol=resp3"))?;
            let adapter = RedisAdapterCtr::new_with_redis(&client).await?;
            let (layer, io) = SocketIo::builder().with_adapter::<RedisAdapter<_>>(adapter).build_layer();
            io.ns("/", handle_connect).await?;
            axum::Router::new().layer(layer)
        }
    };
    let listener = listen(args.listen)?;
    println!("listening on {}", listener.local_addr()?);
    axum::serve(listener, app).await?;
    Ok(())
}

async fn handle_connect<A: Adapter>(socket: SocketRef<A>) {
    socket.on("join", async |socket: SocketRef<A>, Data(room): Data<String>, ack: AckSender<A>| {
        socket.join(room);
        // Sending fails only if the client has disconnected.
        let _ = ack.send(&());
    });
    socket.on("publish", async |socket: SocketRef<A>, Data((room, payload)): Data<(String, String)>| {
        // socketioxide drops the message for a member whose buffer is full. The benchmark counts that as a loss.
        let _ = socket.within(room).emit("m", &payload).await;
    });
}

fn listen(address: SocketAddr) -> anyhow::Result<tokio::net::TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&address.into()).with_context(|| format!("cannot bind {address}"))?;
    socket.listen(BACKLOG)?;
    socket.set_nonblocking(true)?;
    Ok(tokio::net::TcpListener::from_std(socket.into())?)
}
