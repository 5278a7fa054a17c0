//! Fails each file system call of a start, a compaction and their checkpoints in turn, and kills the process at each.
//! No intact record may be lost. `system_calls.c` injects the faults.
#![cfg(all(target_os = "linux", target_env = "gnu"))]
#![allow(clippy::unwrap_used, reason = "a test")]

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    sync::mpsc,
};

use persistence::{Config, Kind, Opened, Record, Store};
use tempfile::TempDir;

/// The offset of the record that the child appends.
const APPENDED: u64 = 1000;
const NOW: u64 = 1_790_000_000_000;
const MAX_BYTES: u64 = 3 << 20;

#[test]
fn no_failed_call_loses_a_record() {
    inject_at_each_call("fail");
}

#[test]
fn no_kill_at_a_call_loses_a_record() {
    inject_at_each_call("kill");
}

#[test]
fn an_unreadable_sector_costs_only_the_records_in_it() {
    let setup = Setup::new(600);
    // A record takes 104 bytes among the bodies, and 15 in the log.
    for (file, lost_max) in [("1.bodies", 4096 / 104 + 2), ("1.log", 4096 / 15 + 2)] {
        let (output, _) = setup.run("sector", file);
        let read: u64 = output.split("records ").nth(1).unwrap().lines().next().unwrap().parse().unwrap();
        assert!((600 - lost_max..600).contains(&read) && output.contains("durable"), "{output}");
    }
}

/// Not a test: the body of the child process.
#[test]
#[ignore = "run by the tests above in a process of its own"]
fn starts_writes_and_stops() {
    let Ok(dir) = env::var("FAULT_DIR") else { return };
    let Ok(Opened { store, .. }) = open(Path::new(&dir)) else { return };
    if env::var("FAULT_KIND").unwrap() == "sector" {
        println!("records {}", scan(&store).len());
    }
    store.append(vec![record(APPENDED)]).unwrap();
    let (reply, confirmed) = mpsc::channel();
    store.confirm(move |durable| reply.send(durable).unwrap());
    if confirmed.recv().unwrap() {
        println!("durable");
    }
    // The injected fault may fail the stop.
    drop(store.close());
}

fn inject_at_each_call(kind: &str) {
    let (setup, mut calls) = (Setup::new(3), BTreeSet::new());
    for nth in 1.. {
        let (output, dir) = setup.run(kind, &nth.to_string());
        let Opened { store, quarantined, .. } = open(&dir).unwrap();
        let records = scan(&store);
        let appended = (output.contains("durable") || records.len() > 3).then_some(APPENDED);
        assert!(quarantined.is_none() && records.into_iter().eq((1..=3).chain(appended).map(record)), "{output}");
        assert!(kind != "kill" || !store.was_rebuilt(), "a kill is not damage: {output}");
        store.close().unwrap();
        let Some((_, call)) = output.split_once("injected ") else { break };
        calls.insert(call.split(' ').next().unwrap().to_owned());
    }
    for call in ["open64", "pread64", "pwrite64", "fsync", "fdatasync", "rename", "unlink", "mkdir"] {
        assert!(calls.contains(call), "{call} is not among {calls:?}");
    }
}

/// A directory with the compiled library and a closed store, which holds live and superseded records.
struct Setup(TempDir);

impl Setup {
    fn new(records: u64) -> Setup {
        let setup = Setup(tempfile::tempdir().unwrap());
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/system_calls.c");
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", source, "-ldl", "-o"]).arg(setup.path("faults.so"));
        assert!(compiler.status().unwrap().success());
        let store = persistence::open(Kind::Sled(Config::new(setup.path("original"))), NOW).unwrap().store;
        store.append((1..=records).map(record).collect()).unwrap();
        // The superseded body exceeds the `max_bytes` of later opens, so they compact the segment before they write.
        store.append(vec![Record { body: vec![1; 3 << 20].into(), ..record(1) }, record(1)]).unwrap();
        store.close().unwrap();
        setup
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().canonicalize().unwrap().join(name)
    }

    /// Runs the child on a copy of the store. Returns its output and the directory of the copy.
    fn run(&self, kind: &str, nth: &str) -> (String, PathBuf) {
        let dir = self.path("copy");
        drop(fs::remove_dir_all(&dir));
        persistence::copy_store(&self.path("original"), &dir).unwrap();
        let output = Command::new(env::current_exe().unwrap())
            .args(["--exact", "starts_writes_and_stops", "--ignored", "--nocapture"])
            .envs([("LD_PRELOAD", &self.path("faults.so")), ("FAULT_DIR", &dir)])
            .envs([("FAULT_KIND", kind), ("FAULT_NTH", nth)])
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.success() || kind == "kill" && text.contains("injected"), "{text}");
        (text, dir)
    }
}

fn open(dir: &Path) -> Result<Opened, persistence::OpenError> {
    persistence::open(Kind::Sled(Config { max_bytes: MAX_BYTES, ..Config::new(dir) }), NOW)
}

fn record(n: u64) -> Record {
    Record { slot: 1, room: "/\0a".into(), n, time_ms: NOW, body: format!("{n:100}").into() }
}

fn scan(store: &Store) -> Vec<Record> {
    let (reply, page) = mpsc::channel();
    store.scan_slot(1, 0.into(), usize::MAX, move |page| reply.send(page).unwrap()).unwrap();
    page.recv().unwrap().unwrap().records
}
