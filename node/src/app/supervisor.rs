//! Runs the application's processes beside the node, for `starling start`.
//!
//! | Module | Job |
//! |---|---|
//! | `runner`, `vitals` | Keep one process running, and report its health |
//! | `execution`, `group`, `ending` | One run of the command with its graceful stop, its process group, and its exit |
//! | `input`, `output` | The command's standard streams |
//! | `environment`, `directory`, `preload` | The command's variables and directory, and the worker packages |
//! | `env_files` | Finds the variables in the application's environment files that would have no effect |
//! | `control`, `members` | The connections on which workers register and get requests (see `control.md`) |
//! | `workers` | The workers of one run as the node sees them |
//! | `claims` | Decides which Node.js processes of a run are the application |
//! | `placement`, `facts` | Decide which of the application's HTTP servers the node listens for |
//! | `site`, `ports`, `stock` | Where the node listens for the application, or why the application listens itself |
//! | `listener_transfer` | Takes over a socket on which the application already listens |
//! | `unloaded`, `reservation` | Find the servers that run without Starling, and keep them from binding the port |
//! | `adapter` | Checks and reports how the application's rooms are shared |
//! | `own_processes` | Finds an application that serves from several processes without an adapter |
//! | `objections` | Refuses an application that would give wrong results, or only warns if it already has users |
//! | `privileges` | Warns if only the node runs as root |
//! | `storage` | Reports where the history is stored, and checks that it belongs to this application |
//! | `adoption` | Applies the application's Socket.IO options to the node |
//! | `deploy`, `replacement` | Restart or reload all processes, and a single process |
//! | `exclusive`, `readmission` | Check that the application can run twice, and that a new version admits old users |
//! | `headroom` | Checks that a new process fits in memory beside the old ones |
//! | `summary`, `lost_rooms`, `faults` | Report a deploy's counts, lost room memberships and failing events |
//! | `check` | The steps of `starling check` |
//! | `stragglers`, `lingering`, `pool` | Supervise slow new processes, and old ones with clients, after a reload |
//! | `local_socket` | Lets a command find the application, and pass it variables |
//! | `signals` | The signals that stop the command, and those for the application |
//!
//! Invariants:
//! - The application starts after the node serves, and stops before the node's links end. The node's clients have left
//!   before it stops, unless it is plain or handles its stop signal itself.
//! - No process of the application outlives this one.

mod adapter;
mod adoption;
mod check;
mod claims;
mod control;
mod deploy;
mod directory;
mod ending;
mod env_files;
mod environment;
mod exclusive;
mod execution;
mod facts;
mod faults;
mod group;
mod headroom;
mod input;
mod lingering;
mod listener_transfer;
mod local_socket;
mod lost_rooms;
mod members;
mod objections;
mod output;
mod own_processes;
mod placement;
mod pool;
mod ports;
mod preload;
mod privileges;
mod readmission;
mod replacement;
mod reservation;
mod runner;
mod signals;
mod site;
mod stock;
mod storage;
mod stragglers;
mod summary;
mod unloaded;
mod vitals;
mod workers;

use std::sync::{Arc, OnceLock};

use futures_util::future::join_all;
use tokio::{sync::mpsc, task::JoinSet};
use tokio_util::sync::CancellationToken;

pub(super) use self::storage::check_client_port;
use self::{
    control::Control, environment::Environment, execution::Launcher, lingering::Predecessors,
    listener_transfer::ListenerTransfer, runner::Runner, signals::Signals, stragglers::Stragglers, vitals::Troubles,
    workers::Workers,
};
pub(crate) use self::{directory::release_links, ending::ApplicationExit, signals::pass_on_hangup};
use crate::{config::Launch, shard::context::Context, state::shutdown::Urgency};

/// What a supervisor shares with its task.
#[derive(Default)]
struct Shared {
    control: OnceLock<Control>,
    signals: Signals,
    stop: CancellationToken,
    ended: CancellationToken,
}

/// The running application. Dropping it kills the processes.
pub(crate) struct Supervisor {
    task: JoinSet<anyhow::Result<()>>,
    shared: Arc<Shared>,
}

impl Supervisor {
    /// Starts the application, if the node has one. If that fails, the node shuts down, and [`Supervisor::stop`] returns
    /// the reason.
    pub(crate) fn start(context: &Arc<Context>) -> Supervisor {
        let (mut task, shared) = (JoinSet::new(), Arc::<Shared>::default());
        if let Some(launch) = context.settings().config.launch.clone() {
            let address = environment::admin_address(&context.settings().config);
            let hint = if launch.keys.is_empty() { "" } else { " (`starling console` prints a link with its key)" };
            tracing::info!("the console is at http://{address}/{hint}");
            let (context, shared, troubles) = (context.clone(), shared.clone(), Troubles::new(context));
            task.spawn(async move {
                let _ended = shared.ended.drop_guard_ref();
                let result = supervise(&context, launch, &shared, &troubles).await;
                context.shutdown.request(Urgency::Paced, "the application has ended");
                result
            });
        }
        Supervisor { task, shared }
    }

    /// Whether the application is one process that uses nothing of Starling.
    pub(crate) fn is_plain(&self, context: &Context) -> bool {
        self.executions(context).iter().any(Workers::is_plain)
    }

    /// Whether a process keeps its clients until its own handler has received the stop signal.
    pub(crate) fn stops_itself(&self, context: &Context) -> bool {
        self.executions(context).iter().any(|workers| workers.stops_itself(self.shared.signals.for_application()))
    }

    /// Begins to stop the processes, and waits until they have no clients.
    pub(crate) async fn begin_stop(&self, context: &Context) {
        self.shared.stop.cancel();
        let have_left = workers::until(|| !self.executions(context).iter().any(Workers::has_clients));
        self.shared.ended.run_until_cancelled(have_left).await;
    }

    fn executions<'a>(&self, context: &'a Context) -> Vec<Workers<'a>> {
        let running = self.shared.control.get().map(Control::running).unwrap_or_default();
        running.into_iter().map(|members| Workers::new(context, members)).collect()
    }

    /// Stops the processes gracefully.
    ///
    /// # Errors
    /// The application did not start.
    pub(crate) async fn stop(mut self) -> anyhow::Result<()> {
        self.shared.stop.cancel();
        self.task.join_next().await.unwrap_or(Ok(Ok(())))?
    }
}

async fn supervise(context: &Arc<Context>, launch: Launch, shared: &Shared, troubles: &Troubles) -> anyhow::Result<()> {
    storage::report(&context.settings().config);
    ports::reserve_named(context);
    let transfer = ListenerTransfer::bind();
    let environment = Environment::new(launch, transfer.as_ref().map(ListenerTransfer::name))?;
    let control = Control::bind(context.clone()).await?;
    let control = shared.control.get_or_init(|| control);
    let launcher = Launcher::new(context, &environment, control, &shared.signals)?;
    let (stragglers, run_stragglers) = Stragglers::new();
    let (predecessors, run_predecessors) = Predecessors::new(context, control);
    let (mut senders, mut runners) = (Vec::new(), Vec::new());
    for number in 0..environment.processes() {
        let (sender, requests) = mpsc::channel(1);
        senders.push(sender);
        runners.push(deploy::drive(
            Runner::new(number, &launcher, troubles),
            requests,
            &stragglers,
            &predecessors,
            &shared.stop,
        ));
    }
    // Returning drops every process group, which kills it.
    tokio::select! {
        results = join_all(runners) => results.into_iter().collect(),
        result = shared.signals.until_repeated(context) => {
            tracing::warn!("killing the application");
            Ok(result?)
        }
        Err(error) = group::reap_orphans() => Err(error.into()),
        Err(error) = signals::pass_on() => Err(error.into()),
        never = run_stragglers => match never {},
        never = run_predecessors => match never {},
        never = lingering::before_stop(context, control) => match never {},
        never = control.serve() => match never {},
        never = listener_transfer::serve(transfer.as_ref(), context, control) => match never {},
        never = local_socket::serve(context, &environment) => match never {},
        never = check::run(context, environment.processes()) => match never {},
        never = deploy::serve(&launcher, &senders) => match never {},
    }
}
