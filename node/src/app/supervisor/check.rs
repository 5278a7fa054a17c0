//! The steps of `starling check`: the operator tries the application in a browser, the node redeploys it once, and the
//! operator tries it again. If the first try fails on several processes, `discovery` searches for routing rules.
//!
//! Invariants:
//! - The node sends no event itself.
//! - Room memberships are compared before the operator's second try, because reloading a tab would hide a lost room.

mod answers;
mod discovery;
mod keys;
mod search;
mod tabs;

use std::{future::pending, net::SocketAddr, time::Duration};

use tokio::time::{Instant, sleep, timeout};

use self::answers::{Answers, print_line};
use super::{faults::Faults, lost_rooms, workers::until};
use crate::{
    config::{AdapterMode, CheckResult, CheckRun, route_by::RouteBy},
    logging::terminal::printable,
    runtime::clock,
    shard::context::Context,
    state::{
        application::early_pages::ATTACH_TIME,
        reloads::{DeploySummary, ReloadOptions, ReloadReport, Strategy},
        shutdown::Urgency,
    },
    worker::{
        recorder::{Recorder, traffic::Traffic},
        route::activity::RoutingReport,
    },
};

/// The reload shows state that a process gives to a page when it loads, and that the other processes lack.
const FIRST: &str = "Open the page as two users, act in each tab, and then reload one. Does each tab show the other's \
                     presence and action, and did the reload bring back all that it should?";
const SECOND: &str = "Act again, without reloading. Does each tab show the other's presence and action?";
/// The reload shows whether a new socket finds its room in a lingering process.
const SECOND_IF_LINGERING: &str = "Act again, and then reload one tab. Does each tab show the other's presence and \
                                   action, and did the reload bring back all that it should?";
const NO_SHARED_KEY: &str = "the two tabs never shared a key, so the rules do not keep a room in one process. \
                             Correct the rules without a match, or check without rules to search for them";
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// How long to wait for a worker's next report of events without a handler. A worker sends one every second.
const REPORT_TIME: Duration = Duration::from_millis(1_500);

/// Runs the check and then stops the node. Under `starling start` it does nothing.
pub(super) async fn run(node: &Context, processes: u16) -> ! {
    let Some(run) = node.settings().config.check_run().cloned() else { pending::<!>().await };
    let recorder = node.workers.start_recorder(node.settings().config.workers.has_keys());
    let check = Check { node, run: &run, recorder, processes };
    tokio::select! {
        biased;
        () = node.shutdown.reaches(Urgency::Paced) => {}
        result = check.steps() => {
            // The send cannot fail, because the `check` command keeps its receiver until the node has stopped.
            let _ = run.result.send(result.unwrap_or_else(CheckResult::Undecided));
            node.shutdown.request(Urgency::Paced, "the check has ended");
        }
    }
    pending::<!>().await
}

struct Check<'a> {
    node: &'a Context,
    run: &'a CheckRun,
    recorder: &'a Recorder,
    processes: u16,
}

impl Check<'_> {
    /// Runs the steps of `starling check` and returns whether the application passed. An error is the reason why the
    /// check could not decide that.
    async fn steps(&self) -> Result<CheckResult, String> {
        let mut answers = Answers::open().map_err(|error| format!("cannot read the input: {error}"))?;
        let started = timeout(START_TIMEOUT, self.wait_for_start()).await;
        started.map_err(|_| format!("the application does not serve within {} s", START_TIMEOUT.as_secs()))?;
        self.require_full_view()?;
        let subject = if self.processes == 1 { "process serves" } else { "processes serve" };
        let sharing = self.kept_adapter().map(|name| format!(", with the application's {name}"));
        print_line(printable(format_args!(
            "{} {subject} {}{}",
            self.processes,
            self.url(),
            sharing.unwrap_or_default()
        )));
        let works = self.first_answer(&mut answers).await?;
        if !works && self.spreads_rooms() {
            let rules = self.discover_rules(&mut answers).await;
            if !rules.is_empty() {
                return Ok(CheckResult::Rules(rules));
            }
        }
        for line in self.routing().iter().flat_map(RoutingReport::lines) {
            print_line(printable(line));
        }
        let mut found = self.routing_faults();
        found.extend(self.lacks_shared_key().then(|| NO_SHARED_KEY.to_owned()));
        found.extend((!works && found.is_empty()).then(|| self.fault_before_deploy()));
        if found.is_empty() { self.try_deploy(&mut answers).await } else { Ok(CheckResult::Faults(found)) }
    }

    async fn try_deploy(&self, answers: &mut Answers) -> Result<CheckResult, String> {
        let rules =
            if self.recorder.records_values() { self.find_rules(&Traffic::default()).await } else { Vec::new() };
        let mut faults = Faults::begin(self.node);
        let report = self.deploy(&mut faults).await?;
        if let Some(error) = report.error {
            report.output.lines().for_each(print_line);
            return Ok(CheckResult::Faults(vec![format!("the deploy has failed: {error}")]));
        }
        self.require_full_view()?;
        let mut found = Vec::new();
        if let Some(summary) = report.summary {
            print_line(printable(summary));
            self.note_idle_flags(&summary);
            let missing = summary.clients_before.saturating_sub(summary.clients_after);
            let text = format!("{missing} of {} clients did not return after the deploy", summary.clients_before);
            found.extend((missing > 0).then_some(text));
        }
        found.extend(report.warning);
        let answer = answers.ask(if self.linger().is_zero() { SECOND } else { SECOND_IF_LINGERING }).await;
        sleep(REPORT_TIME).await;
        found.extend(faults.findings(1));
        found.extend(self.routing_faults());
        if answer == Some(false) {
            found.push(self.fault_after_deploy(report.summary, &rules));
        }
        if !found.is_empty() {
            return Ok(CheckResult::Faults(found));
        }
        self.require_full_view()?;
        answer.map(|_| CheckResult::Passed).ok_or_else(|| "the input ended before the second answer".to_owned())
    }

    fn workers(&self) -> usize {
        self.node.workers.links().iter().filter(|link| link.takes_clients()).count()
    }

    /// Waits until all of the application's processes have connected as workers, or it has served HTTP for
    /// `ATTACH_TIME`. The latter is enough because some applications attach Socket.IO only at their first request. The
    /// wait also ends if the application runs as a stock server.
    async fn wait_for_start(&self) {
        let (application, mut pages_since) = (&self.node.application, None);
        until(|| {
            pages_since = application.early_pages().map(|_| pages_since.unwrap_or_else(Instant::now));
            let serves = self.workers() >= self.processes.into()
                || pages_since.is_some_and(|since| since.elapsed() >= ATTACH_TIME);
            (serves && self.address().is_some()) || application.sharing().is_stock()
        })
        .await;
    }

    /// Fails if clients can reach the application without passing through the node, which then cannot check them.
    fn require_full_view(&self) -> Result<(), String> {
        let sharing = self.node.application.sharing().report(Instant::now().into_std()).unwrap_or_default();
        if let Some(reason) = sharing.stock_because {
            return Err(format!("the application serves as a stock server, because {reason}"));
        }
        let further = Vec::from_iter(self.node.application.further_servers()).join(", ");
        if further.is_empty() {
            return Ok(());
        }
        Err(format!(
            "the application has a further Socket.IO server at {further}, whose clients the node does not see. Make it \
             a namespace of the first"
        ))
    }

    /// The class name of the application's own Socket.IO adapter, if the application still broadcasts through it.
    fn kept_adapter(&self) -> Option<String> {
        let adapter = self.node.application.sharing().report(Instant::now().into_std())?.adapter?;
        adapter.name.filter(|_| adapter.mode == AdapterMode::Keep)
    }

    fn address(&self) -> Option<SocketAddr> {
        let config = &self.node.settings().config;
        let own = self.node.application.ports().addresses().first().copied();
        own.or_else(|| config.has_public_client_port().then_some(config.server.listen))
    }

    fn url(&self) -> String {
        let config = &self.node.settings().config;
        let address = self.address().unwrap_or(config.server.listen);
        let has_tls =
            config.server.tls.cert.is_some() || self.node.application.certificates().has_one_for(address.port());
        let is_local = address.ip().is_unspecified() || address.ip().is_loopback();
        let host = if is_local { format!("localhost:{}", address.port()) } else { address.to_string() };
        format!("http{}://{host}", if has_tls { "s" } else { "" })
    }

    /// Whether the members of a room can be on different processes.
    fn spreads_rooms(&self) -> bool {
        self.workers().max(self.processes.into()) > 1 && !self.node.settings().config.workers.has_keys()
    }

    /// How long the deploy lets the old processes linger.
    fn linger(&self) -> Duration {
        let config = &self.node.settings().config;
        config.proposed_linger().unwrap_or(config.drain.linger)
    }

    /// `None` without rules.
    fn routing(&self) -> Option<RoutingReport> {
        let activity = self.node.workers.routing().activity();
        activity.report(self.node.settings().config.workers.route_rules(), &self.node.metrics, clock::now())
    }

    fn routing_faults(&self) -> Vec<String> {
        let Some(mut report) = self.routing() else { return Vec::new() };
        // A check can take longer than the time for which a refusal counts as recent.
        report.has_refusals = report.refused > 0;
        let mut found = Vec::from_iter(report.problems().into_iter().map(|(_, text)| text));
        found.extend(
            (report.failed > 0)
                .then(|| format!("{} socket(s) could not reach the process of their key", report.failed)),
        );
        found
    }

    fn lacks_shared_key(&self) -> bool {
        let is_recorded = !matches!(self.node.settings().config.workers.route_rules(), [] | [RouteBy::Namespace]);
        is_recorded && !self.recorder.read(keys::are_shared)
    }

    /// Asks the operator whether the application works in the browser before the deploy, and returns the answer. Asks
    /// again after a yes if the open tabs do not make a valid test.
    async fn first_answer(&self, answers: &mut Answers) -> Result<bool, String> {
        loop {
            let is_yes = answers.ask(FIRST).await.ok_or("the input ended before the deploy")?;
            self.require_full_view()?;
            let memberships = lost_rooms::count(self.node).await.ok_or("the node does not respond")?;
            match tabs::obstacle(&memberships, self.spreads_rooms()).filter(|_| is_yes) {
                Some(obstacle) => print_line(obstacle),
                None => return Ok(is_yes),
            }
        }
    }

    async fn deploy(&self, faults: &mut Faults<'_>) -> Result<ReloadReport, String> {
        let linger = self.linger();
        let (strategy, verb) = match (linger.is_zero(), self.run.reloads) {
            (false, _) => (Strategy::StartFirst, "reloading, while the old processes linger"),
            (true, true) => (Strategy::StartFirst, "reloading"),
            (true, false) => (Strategy::Restart, "restarting"),
        };
        print_line(format_args!("{verb}; leave the tabs alone"));
        let reloads = &self.node.reloads;
        let begun = reloads.request(ReloadOptions { strategy, linger, ..ReloadOptions::default() }, self.processes);
        let id = begun.ok_or("another deploy is running")?.id;
        let summary = || reloads.report(Some(id))?.summary;
        until(|| summary().is_some()).await;
        faults.note_replaced();
        until(|| summary().is_some_and(|summary| summary.settled)).await;
        Ok(reloads.report(Some(id)).unwrap_or_default())
    }

    /// Prints a note if `--resume` or `--recover` was given but had no effect in the deploy. The check has then tested
    /// only an ordinary reconnect.
    fn note_idle_flags(&self, summary: &DeploySummary) {
        let links = self.node.workers.links();
        if summary.resumed > 0 || !self.linger().is_zero() {
            return;
        }
        if links.iter().any(|link| link.hello().resume) {
            print_line("note: --resume had no effect, because no client could stay connected");
        }
        if summary.recovered == 0 && links.iter().any(|link| link.hello().recover) {
            print_line(
                "note: --recover had no effect. It needs a client of version 4.6 or later, with unchanged credentials",
            );
        }
    }

    fn fault_before_deploy(&self) -> String {
        if self.spreads_rooms() {
            let adapter = self.kept_adapter().map(|name| {
                format!(
                    "If no broadcast reaches the other tab, repair the {name}, or check again with --adapter replace. "
                )
            });
            return format!(
                "the page does not work on several processes. {}If each has its own state in memory, keep each room in \
                 one process with --route-by (workers.route_by), or check again with --workers 1",
                adapter.unwrap_or_default()
            );
        }
        let text = if self.workers() > 1 {
            "the page does not work although the tabs have shared a key. Add a rule for each other message that \
             names or makes the room, or check again with --workers 1"
        } else {
            "the page does not work on one process, before any deploy. Read the application's output, and try the page \
             without Starling"
        };
        text.to_owned()
    }

    /// `rules` are those that the search has found before the deploy.
    fn fault_after_deploy(&self, summary: Option<DeploySummary>, rules: &[RouteBy]) -> String {
        if !self.linger().is_zero() {
            return "the page does not work after a deploy, although the old processes linger. A reloaded tab reaches a \
                    new process, so a rule must read the message with which it returns to its room"
                .to_owned();
        }
        let remedy = if summary.is_some_and(|summary| summary.resumed > 0) {
            "With --resume, the page does not notice the deploy, so it restores nothing that the old process had in \
             memory. Check again without --resume"
        } else if summary.is_some_and(|summary| summary.recovered > 0) {
            "With --recover, a socket returns with its id and rooms to a process that has nothing else of it in \
             memory. Check again without --recover"
        } else {
            "The tabs have reconnected as after any restart, so the page must sign in and load its state at each \
             `connect`"
        };
        let flags = match rules {
            _ if self.node.settings().config.workers.has_keys() => String::new(),
            [] => "--route-by RULE ".to_owned(),
            _ => rules.iter().map(|rule| format!("--route-by '{rule}' ")).collect(),
        };
        format!(
            "the page does not work after a deploy. {remedy}. If a game or a document exists only in memory, save it \
             outside the process, or check again with {flags}--linger 1h"
        )
    }
}
