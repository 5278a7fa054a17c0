//! Publishes the initial history, runs the steps, reads the history back, and prints what each change cost.
//!
//! Invariants: a change begins only while the cluster reports that it can lose a node; the publishers run from the
//! first step until the last read-back, which therefore covers every message of the run.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytesize::ByteSize;
use fastrand::Rng;
use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep};

use super::action::{Action, Change};
use super::api::Api;
use super::ledger::{Ledger, Mark};
use super::nodes::{Moment, Nodes};
use super::plan::{LARGE, SMALL, Step};
use super::publish::Publisher;
use super::read::{ReadBack, Reader};
use super::workload::Workload;

/// A crash of several nodes may lose what was acknowledged in this time before it: 250 ms, and a margin for busy machines.
const UNWRITTEN: Duration = Duration::from_millis(500);
/// The first request to a starting node reads this many rooms.
const EARLY_ROOMS: usize = 4;
/// A deletion covers one room in this many, and at most this many rooms.
const DELETED_ROOMS: usize = 30;
/// How long deleted messages may stay in the files, and how often those are searched.
const ERASURE_LIMIT: Duration = Duration::from_secs(60);
const ERASURE_POLL: Duration = Duration::from_secs(10);

/// The state of one run of `chaos operations` or `chaos upgrade`.
pub(super) struct Trial {
    workload: Workload,
    ledger: RefCell<Ledger>,
    api: Rc<Api>,
    timeout: Duration,
    read_at_end: bool,
    completed: Cell<usize>,
    /// When the existing copies of data directories were taken.
    copies: RefCell<Vec<Mark>>,
}

impl Trial {
    /// Creates a trial. With `read_at_end`, the history is read only after the last step.
    pub(super) fn new(workload: Workload, api: Rc<Api>, timeout: Duration, read_at_end: bool) -> Trial {
        let ledger = RefCell::new(Ledger::new(workload.rooms()));
        Trial { workload, ledger, api, timeout, read_at_end, completed: Cell::new(0), copies: RefCell::default() }
    }

    /// How many steps have passed. Publishing the initial history counts as one.
    pub(super) fn completed(&self) -> usize {
        self.completed.get()
    }

    /// Publishes the initial history, runs the steps and checks the history. Stops at the first failure. After a
    /// successful run the nodes' data is deleted.
    pub(super) async fn run(&self, mut nodes: Nodes, steps: &[Step], cpu: Option<f64>) -> Result<()> {
        let publisher = Publisher::new(&self.api, &self.workload, &self.ledger);
        self.fill(&mut nodes, &publisher).await.context("the fill")?;
        if let Some(share) = cpu {
            nodes.limit_cpu(share);
        }
        let stop = Cell::new(false);
        let operate = async {
            let outcome = self.steps(&mut nodes, &publisher, steps).await;
            stop.set(true);
            outcome
        };
        tokio::try_join!(publisher.load(&stop), operate)?;
        self.read_back(&nodes, "at the end").await?;
        self.check_erasure(&nodes).await?;
        nodes.stop(&nodes.running(), false).await.context("the final stop")?;
        (0..LARGE).try_for_each(|node| nodes.disk(node).erase())?;
        self.completed.set(steps.len() + 1);
        Ok(())
    }

    async fn fill(&self, nodes: &mut Nodes, publisher: &Publisher<'_>) -> Result<()> {
        let workload = &self.workload;
        let (messages, bytes, rooms) = (workload.fill_messages(), workload.body_bytes(), workload.rooms());
        let total = ByteSize(workload.fill_bytes()).display().si();
        println!("fill: {messages} messages of {bytes} bytes in {rooms} rooms, {total}");
        let first: Vec<usize> = (0..SMALL).collect();
        nodes.start(&first)?;
        try_join_all(first.iter().map(|node| nodes.ready(*node, &[]))).await?;
        nodes.safe().await?;
        let began = nodes.now()?;
        nodes.watching(publisher.fill()).await?;
        let published = began.time.elapsed();
        let safe = nodes.safe().await?;
        println!("    published in {:.1} s; {}", published.as_secs_f64(), cost(began, safe));
        print_nodes(nodes)
    }

    /// Runs the steps, checking the history before each unless `read_at_end` is set. The caller checks it after the
    /// last step.
    async fn steps(&self, nodes: &mut Nodes, publisher: &Publisher<'_>, steps: &[Step]) -> Result<()> {
        for (number, Step { name, changes }) in (1..).zip(steps) {
            if !self.read_at_end {
                self.read_back(nodes, "when safe").await?;
            }
            self.completed.set(number);
            println!("step {number} of {}: {name}", steps.len());
            for change in changes {
                self.change(nodes, publisher, change).await.with_context(|| format!("step {number}, {name}"))?;
            }
        }
        Ok(())
    }

    /// Applies a change and waits until the cluster can safely lose a node again.
    async fn change(&self, nodes: &mut Nodes, publisher: &Publisher<'_>, change: &Change) -> Result<()> {
        nodes.still_safe().await?;
        println!("  {change}");
        let (began, acknowledged) = (nodes.now()?, self.ledger.borrow().total());
        for action in &change.actions {
            self.act(nodes, publisher, action, change.keeps_positions).await.with_context(|| action.to_string())?;
        }
        if !change.keeps_positions {
            self.ledger.borrow_mut().allow_moves();
        }
        let cost = cost(began, nodes.safe().await?);
        println!("    {cost}; {} publishes acknowledged", self.ledger.borrow().total() - acknowledged);
        print_nodes(nodes)
    }

    /// Performs an action, and records in the ledger what it means for the history.
    async fn act(
        &self,
        nodes: &mut Nodes,
        publisher: &Publisher<'_>,
        action: &Action,
        keeps_positions: bool,
    ) -> Result<()> {
        match action {
            Action::Stop(which) => {
                let began = Instant::now();
                nodes.stop(which, false).await?;
                println!("    stopped in {:.1} s", began.elapsed().as_secs_f64());
            }
            Action::Kill(which) if which.len() == 1 => nodes.stop(which, true).await?,
            Action::Kill(which) => {
                let written = self.ledger.borrow().mark();
                sleep(UNWRITTEN).await;
                nodes.stop(which, true).await?;
                self.ledger.borrow_mut().allow_loss(&written);
            }
            Action::Start(which) => self.start(nodes, which, keeps_positions).await?,
            Action::Wait(time) => sleep(*time).await,
            Action::Upgrade(binary) => nodes.set_binary(binary)?,
            Action::Erase(which) => which.iter().try_for_each(|node| nodes.disk(*node).erase())?,
            Action::Copy(which) => {
                self.copies.borrow_mut().push(self.ledger.borrow().mark());
                for node in which {
                    nodes.disk(*node).copy().await?;
                }
            }
            Action::CopyBack(which) => {
                which.iter().try_for_each(|node| nodes.disk(*node).copy_back())?;
                let copies = self.copies.take();
                if let Some((first, last)) = copies.first().zip(copies.last()).filter(|_| which.len() > 1) {
                    self.ledger.borrow_mut().roll_back(first, last);
                }
            }
            Action::FlipBodies(which, seed) => {
                let mut rng = Rng::with_seed(*seed);
                let flips = which.iter().map(|node| nodes.disk(*node).flip_bodies(*node, &mut rng));
                let flips = flips.sum::<Result<usize>>()?;
                ensure!(flips > 0, "found no message to damage");
                println!("    flipped {flips} bits");
            }
            Action::FlipIndex(node, seed) => nodes.disk(*node).flip_index(&mut Rng::with_seed(*seed))?,
            Action::AwaitRepairs => println!("    {} messages repaired", nodes.repaired().await?),
            Action::Fill(which) => which.iter().try_for_each(|node| nodes.set_full(*node, true))?,
            Action::Free(which) => which.iter().try_for_each(|node| nodes.set_full(*node, false))?,
            Action::Delete(seed) => {
                let (mut rng, mut rooms) = (Rng::with_seed(*seed), (0..self.workload.rooms()).collect::<Vec<_>>());
                rooms.sort_by_cached_key(|_| rng.u64(..));
                rooms.truncate(rooms.len().div_ceil(DELETED_ROOMS).min(DELETED_ROOMS));
                publisher.delete(rooms.into_iter()).await?;
            }
        }
        Ok(())
    }

    async fn start(&self, nodes: &mut Nodes, which: &[usize], keeps_positions: bool) -> Result<()> {
        let read_at_once = keeps_positions && nodes.running().is_empty() && !self.read_at_end;
        let began = Instant::now();
        nodes.start(which)?;
        let read = |room| format!(r#"{{"method":"history","params":{{"room":"r{room}","limit":1}}}}"#);
        let (nodes, early_calls) = (&*nodes, &(0..EARLY_ROOMS).map(read).collect::<Vec<_>>());
        let ready = |&node| async move {
            nodes.ready(node, early_calls).await?;
            let (seconds, memory) = (began.elapsed().as_secs_f64(), nodes.usage(node)?.resident);
            println!("    gw-{node} ready in {seconds:.1} s with memory {memory}");
            anyhow::Ok(())
        };
        // After all nodes were stopped, read as soon as the first listens. It may refuse reads, but must not return
        // incomplete history.
        let read = async { if read_at_once { self.read_back(nodes, "right after the start").await } else { Ok(()) } };
        tokio::try_join!(try_join_all(which.iter().map(ready)), read).map(drop)
    }

    /// Waits until the first message of each deleted room has left the files of every running node.
    async fn check_erasure(&self, nodes: &Nodes) -> Result<()> {
        let texts = |is_deleted: bool| -> BTreeSet<String> {
            let rooms = (0..self.workload.rooms()).filter(|room| self.ledger.borrow().is_deleted(*room) == is_deleted);
            rooms.map(|room| format!(r#",0,"{:.40}"#, self.workload.body(room, 0))).collect()
        };
        // Two rooms can begin with the same body.
        let deleted: Vec<String> = texts(true).difference(&texts(false)).cloned().collect();
        if deleted.is_empty() {
            return Ok(());
        }
        let began = Instant::now();
        for node in nodes.running() {
            while let Some(file) = nodes.disk(node).find(&deleted).await? {
                ensure!(began.elapsed() < ERASURE_LIMIT, "{file} holds a deleted message after {ERASURE_LIMIT:?}");
                sleep(ERASURE_POLL).await;
            }
        }
        println!("  {} deleted rooms are erased after {:.1} s", deleted.len(), began.elapsed().as_secs_f64());
        Ok(())
    }

    /// Reads and checks all history, and prints the verdict.
    async fn read_back(&self, nodes: &Nodes, when: &str) -> Result<()> {
        let began = Instant::now();
        let reader = Reader::new(&self.api, &self.workload, &self.ledger, self.timeout);
        let ReadBack { messages, refusals, outdated, findings } = nodes.watching(reader.read_all()).await?;
        let (seconds, verdict) = (began.elapsed().as_secs_f64(), if findings.is_empty() { "intact" } else { "WRONG" });
        println!(
            "  read back {when}: {verdict}; {messages} messages in {seconds:.1} s, {refusals} reads retried, \
             {outdated} from outdated positions"
        );
        ensure!(findings.is_empty(), "{findings}");
        Ok(())
    }
}

/// Formats the elapsed time and the CPU time of all nodes, from the beginning of a change until the cluster could
/// safely lose a node again.
fn cost(began: Moment, safe: Moment) -> String {
    let (time, cpu) = (safe.time - began.time, safe.cpu.saturating_sub(began.cpu));
    format!("safe after {:.1} s and {:.1} CPU s", time.as_secs_f64(), cpu.as_secs_f64())
}

/// Prints the memory and disk usage of every running node.
fn print_nodes(nodes: &Nodes) -> Result<()> {
    for node in nodes.running() {
        println!("    gw-{node}: memory {}, disk {}", nodes.usage(node)?.resident, nodes.disk(node).size());
    }
    Ok(())
}
