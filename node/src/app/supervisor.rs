//! Runs the application's processes beside the node, for `starling run`.
//!
//! | Module | Job |
//! |---|---|
//! | `slot` | Keeps one process running, and replaces it in a reload |
//! | `instance` | One run of the command: when it serves, and its graceful stop |
//! | `group` | Its process group |
//! | `output` | Passes its output through |
//! | `environment` | Its variables, which also preload the Node.js package |
//! | `control` | The connections on which its workers announce themselves and are drained |
//! | `claims` | Which of its Node.js processes are the application |
//! | `adoption` | Applies the application's Socket.IO options to the node |
//! | `signals` | The signals that stop the command |
//!
//! Invariants:
//! - The application starts after the node serves, and stops after the node's clients have left but before its links
//!   end.
//! - No process of the application outlives this one.

mod adoption;
mod claims;
mod control;
mod environment;
mod group;
mod instance;
mod output;
mod signals;
mod slot;

use std::sync::Arc;

use futures_util::future::join_all;
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;

use self::{
    control::Control,
    instance::{Failure, Launcher},
    signals::Signals,
    slot::{Replacement, Slot},
};
use crate::{
    config::{Launch, NodeConfig, StoreKind},
    files::git_ignore,
    shard::context::Context,
    state::{NodeState, shutdown::Urgency},
};

/// The running application. Dropping it kills the processes.
pub(crate) struct Supervisor {
    task: JoinSet<anyhow::Result<()>>,
    stop: CancellationToken,
}

impl Supervisor {
    /// Starts the application, if the node has one. If that fails, the node shuts down, and [`Supervisor::stop`] returns
    /// the reason.
    pub(crate) fn start(context: &Arc<Context>) -> Supervisor {
        let (mut task, stop) = (JoinSet::new(), CancellationToken::new());
        if let Some(launch) = context.settings().config.launch.clone() {
            let (context, stop) = (context.clone(), stop.clone());
            task.spawn(async move {
                let result = supervise(&context, launch, &stop).await;
                context.shutdown.request(Urgency::Paced, "the application has ended");
                result
            });
        }
        Supervisor { task, stop }
    }

    /// Stops the processes gracefully.
    ///
    /// # Errors
    /// The application did not start.
    pub(crate) async fn stop(mut self) -> anyhow::Result<()> {
        self.stop.cancel();
        self.task.join_next().await.unwrap_or(Ok(Ok(())))?
    }
}

async fn supervise(context: &Arc<Context>, launch: Launch, stop: &CancellationToken) -> anyhow::Result<()> {
    hide_default_store(&context.settings().config);
    let (signals, control) = (Signals::default(), Control::bind(context.clone()).await?);
    let (senders, receivers): (Vec<_>, Vec<_>) = (0..launch.processes).map(|_| mpsc::channel(1)).unzip();
    let launcher = Launcher::new(context, launch, &control, &signals)?;
    let slots: Vec<_> = receivers.into_iter().map(|requests| Slot::new(&launcher, stop).run(requests)).collect();
    // Returning drops every process group, which kills it.
    tokio::select! {
        results = join_all(slots) => results.into_iter().collect(),
        result = signals.until_repeated() => {
            tracing::warn!("killing the application");
            Ok(result?)
        }
        never = control.serve() => match never {},
        never = reload(context, &senders) => match never {},
    }
}

/// The default `store.dir` lies in the application's folder, where `git add .` would take its sessions and messages.
fn hide_default_store(config: &NodeConfig) {
    if config.store.kind == StoreKind::Sled
        && !config.origins.contains_key("store.dir")
        && let Err(error) = git_ignore::add(&config.store.dir, "/*\n")
    {
        tracing::warn!(%error, "cannot hide the data directory from Git");
    }
}

/// Performs each requested reload, one process after the other.
async fn reload(node: &NodeState, slots: &[mpsc::Sender<Replacement>]) -> std::convert::Infallible {
    loop {
        let options = node.reloads.requested().await;
        let replaced = async {
            for slot in slots {
                let (done, result) = oneshot::channel();
                // A slot that has stopped drops `done`.
                let _ = slot.send(Replacement { options, done }).await;
                result.await.unwrap_or_else(|_| Err(Failure::stopping()))?;
                node.reloads.update(|report| report.replaced += 1);
            }
            Ok(())
        };
        let failure: Option<Failure> = replaced.await.err();
        match &failure {
            Some(failure) => tracing::error!(reason = failure.reason, "the reload failed"),
            None => tracing::info!("the reload is complete"),
        }
        node.reloads.update(|report| {
            report.running = false;
            if let Some(Failure { reason, output }) = failure {
                (report.error, report.output) = (Some(reason), output);
            }
        });
    }
}
