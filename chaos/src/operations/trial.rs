//! Publishes the initial history, runs the steps, reads the history back, and prints what each change cost.
//!
//! Invariants: a change begins only while the cluster reports that it can lose a node; the publishers run from the
//! first step until the last read-back, which therefore covers every message of the run.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytesize::ByteSize;
use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep};

use super::api::Api;
use super::ledger::Ledger;
use super::nodes::{Moment, Nodes};
use super::plan::{Change, LARGE, SMALL, Step};
use super::publish::Publisher;
use super::read::{ReadBack, Reader};
use super::workload::Workload;

/// Resident memory by node.
type Memory = BTreeMap<usize, ByteSize>;

/// The state of one run of `chaos operations` or `chaos upgrade`.
pub(super) struct Trial {
    workload: Workload,
    ledger: RefCell<Ledger>,
    api: Rc<Api>,
    timeout: Duration,
    read_at_end: bool,
    completed: Cell<usize>,
}

impl Trial {
    /// Creates a trial. With `read_at_end`, the history is read only after the last step.
    pub(super) fn new(workload: Workload, api: Rc<Api>, timeout: Duration, read_at_end: bool) -> Trial {
        let ledger = RefCell::new(Ledger::new(workload.rooms()));
        Trial { workload, ledger, api, timeout, read_at_end, completed: Cell::new(0) }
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
            let outcome = self.steps(&mut nodes, steps).await;
            stop.set(true);
            outcome
        };
        tokio::try_join!(publisher.load(&stop), operate)?;
        self.read_back(&nodes, "at the end").await?;
        nodes.stop(&nodes.running(), false).await.context("the final stop")?;
        (0..LARGE).try_for_each(|node| nodes.erase(node))?;
        self.completed.set(steps.len() + 1);
        Ok(())
    }

    async fn fill(&self, nodes: &mut Nodes, publisher: &Publisher<'_>) -> Result<()> {
        let workload = &self.workload;
        let (messages, bytes, rooms) = (workload.fill_messages(), workload.body_bytes(), workload.rooms());
        let total = ByteSize(workload.fill_bytes()).display().si();
        println!("fill: {messages} messages of {bytes} bytes in {rooms} rooms, {total}");
        let first: Vec<usize> = (0..SMALL).collect();
        nodes.start(&first, None)?;
        try_join_all(first.iter().map(|node| nodes.ready(*node))).await?;
        nodes.safe().await?;
        let began = nodes.now()?;
        nodes.watching(publisher.fill()).await?;
        let published = began.time.elapsed();
        let safe = nodes.safe().await?;
        println!("    published in {:.1} s; {}", published.as_secs_f64(), cost(began, safe));
        print_nodes(nodes, &Memory::new(), &Memory::new())
    }

    /// Runs the steps, checking the history before each unless `read_at_end` is set. The caller checks it after the
    /// last step.
    async fn steps(&self, nodes: &mut Nodes, steps: &[Step]) -> Result<()> {
        for (number, Step { name, changes }) in (1..).zip(steps) {
            if !self.read_at_end {
                self.read_back(nodes, "when safe").await?;
            }
            self.completed.set(number);
            println!("step {number} of {}: {name}", steps.len());
            for change in changes {
                self.change(nodes, change).await.with_context(|| format!("step {number}, {name}"))?;
            }
        }
        Ok(())
    }

    /// Applies a change and waits until the cluster can safely lose a node again.
    async fn change(&self, nodes: &mut Nodes, change: &Change) -> Result<()> {
        nodes.still_safe().await?;
        println!("  {change}");
        let before = change.stop.iter().map(|node| Ok((*node, nodes.usage(*node)?.resident)));
        let before = before.collect::<Result<Memory>>()?;
        let (began, acknowledged) = (nodes.now()?, self.ledger.borrow().total());
        nodes.stop(&change.stop, change.kill).await?;
        let mut times = Vec::new();
        if !change.stop.is_empty() {
            times.push(format!("stopped in {:.1} s", began.time.elapsed().as_secs_f64()));
        }
        let read_at_once = nodes.running().is_empty() && !self.read_at_end;
        sleep(change.pause).await;
        change.erase.iter().try_for_each(|node| nodes.erase(*node))?;
        let started = Instant::now();
        nodes.start(&change.start, change.binary.as_deref())?;

        let nodes = &*nodes;
        let recover = async {
            let ready = |&node| async move {
                nodes.ready(node).await?;
                anyhow::Ok((node, nodes.usage(node)?.resident))
            };
            let at_ready: Memory = try_join_all(change.start.iter().map(ready)).await?.into_iter().collect();
            if !change.start.is_empty() {
                times.push(format!("ready in {:.1} s", started.elapsed().as_secs_f64()));
            }
            times.push(cost(began, nodes.safe().await?));
            println!(
                "    {}; {} publishes acknowledged",
                times.join("; "),
                self.ledger.borrow().total() - acknowledged
            );
            print_nodes(nodes, &before, &at_ready)
        };
        // After all nodes were stopped, read as soon as the first is ready. It may refuse reads, but must not return
        // incomplete history.
        let read = async { if read_at_once { self.read_back(nodes, "right after the start").await } else { Ok(()) } };
        tokio::try_join!(recover, read).map(drop)
    }

    /// Reads and checks all history, and prints the verdict.
    async fn read_back(&self, nodes: &Nodes, when: &str) -> Result<()> {
        let began = Instant::now();
        let reader = Reader::new(&self.api, &self.workload, &self.ledger, self.timeout);
        let ReadBack { messages, refusals, findings } = nodes.watching(reader.read_all()).await?;
        let (seconds, verdict) = (began.elapsed().as_secs_f64(), if findings.is_empty() { "intact" } else { "WRONG" });
        println!("  read back {when}: {verdict}; {messages} messages in {seconds:.1} s, {refusals} reads retried");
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

/// Prints the memory and disk usage of every running node, with its memory before its stop and when it became ready.
fn print_nodes(nodes: &Nodes, before: &Memory, at_ready: &Memory) -> Result<()> {
    for node in nodes.running() {
        let earlier =
            |memory: &Memory, when| memory.get(&node).map(|size| format!("{size} {when}, ")).unwrap_or_default();
        let (before, at_ready) = (earlier(before, "before the stop"), earlier(at_ready, "when ready"));
        let (memory, disk) = (nodes.usage(node)?.resident, nodes.disk(node));
        println!("    gw-{node}: memory {before}{at_ready}{memory} when safe; disk {disk}");
    }
    Ok(())
}
