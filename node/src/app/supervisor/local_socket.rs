//! The Unix socket on which commands find this application, and pass it a directory or variables.
//!
//! The supervisor sends a [`Description`] as a line of JSON. The command may then send an [`Update`] and close its side,
//! and gets an [`UpdateReply`]. Its ticket applies the update in a request to the admin port.
//!
//! Invariant: only root and the node's own user get the key or can send an update. The admin port cannot distinguish
//! local users.

use std::{io, net::SocketAddr, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use rustix::process::geteuid;
use serde::Serialize;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{UnixListener, UnixStream},
    time::{sleep, timeout},
};

use super::environment::{Environment, admin_address};
use crate::{
    config::Role,
    logging::log_limit::warn_limited,
    platform,
    state::{
        NodeState,
        reloads::{Description, Update, UpdateReply},
    },
};

const CONNECTIONS_MAX: usize = 16;
const UPDATE_BYTES_MAX: u64 = 8 << 20;
const TIMEOUT: Duration = Duration::from_secs(10);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub(super) async fn serve(node: &NodeState, environment: &Environment) -> ! {
    // Under `starling check`, open no control socket, so that commands such as `starling reload` still find the real
    // instance that runs in the same folder.
    if node.settings().config.check_run().is_some() {
        std::future::pending::<!>().await;
    }
    let listener = match bind() {
        Ok(listener) => listener,
        Err(error) => {
            tracing::warn!(%error, "cannot open a Unix socket, so commands cannot find this application from its folder");
            std::future::pending::<!>().await
        }
    };
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((stream, _)) => connections.push(timeout(TIMEOUT, respond(node, environment, stream))),
                Err(error) => {
                    warn_limited!(%error, "cannot accept the connection of a deploy command");
                    sleep(ACCEPT_PAUSE).await;
                }
            },
            // The command reports a failure.
            Some(_) = connections.next() => {}
        }
    }
}

fn bind() -> anyhow::Result<UnixListener> {
    let listener = platform::bind_local_socket(getrandom::u64()?)?;
    listener.set_nonblocking(true)?;
    Ok(UnixListener::from_std(listener)?)
}

async fn respond(node: &NodeState, environment: &Environment, mut stream: UnixStream) -> anyhow::Result<()> {
    let is_trusted = [0, geteuid().as_raw()].contains(&stream.peer_cred()?.uid());
    send(&mut stream, &describe(node, environment, is_trusted)).await?;
    if !is_trusted {
        return Ok(());
    }
    let mut bytes = Vec::new();
    if (&mut stream).take(UPDATE_BYTES_MAX).read_to_end(&mut bytes).await? > 0 {
        let update: Update = serde_json::from_slice(&bytes)?;
        let reply = UpdateReply { ticket: getrandom::u64()?, removed: environment.removed_by(&update) };
        node.reloads.offer(reply.ticket, update);
        send(&mut stream, &reply).await?;
    }
    Ok(())
}

fn describe(node: &NodeState, environment: &Environment, is_trusted: bool) -> Description {
    let config = &node.settings().config;
    let own_ports: Vec<u16> = node.application.ports().addresses().iter().map(SocketAddr::port).collect();
    let own = own_ports.first().copied().filter(|_| !config.has_public_client_port());
    Description {
        port: own.unwrap_or_else(|| config.server.listen.port()),
        own_ports,
        admin: admin_address(config),
        key: config.held_key(Role::Admin).filter(|_| is_trusted).map(str::to_owned),
        folders: environment.folders(),
        outline: is_trusted.then(|| config.outline()),
    }
}

async fn send(stream: &mut UnixStream, message: &impl Serialize) -> io::Result<()> {
    let line = serde_json::to_string(message)? + "\n";
    stream.write_all(line.as_bytes()).await
}
