//! `cargo xtask trial store-burst`: a stress test of the store at realistic sizes, without a node.
//!
//! `burst [--gigabytes N] [--only bursts|share|restart]` prints its results. It fails on a hang, on a wrong record,
//! when the files exceed `max_bytes`, or when less than half of `max_bytes` holds history.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "a stress test, not production code")]

mod load;

use std::{
    env, fs,
    io::{BufRead, BufReader},
    path::Path,
    process::{Command, Stdio},
    sync::mpsc,
    thread,
    time::Instant,
};

use bytes::Bytes;
use load::{Load, MIXED, START_MS};
use persistence::{Kind, Query, Record, open};

const MIB: u64 = 1 << 20;
const GIGABYTE: u64 = 1_000_000_000;
const READS: u32 = 2000;

fn main() {
    let number = |name, default| argument(name).map_or(default, |value| value.parse().unwrap());
    let gigabytes: u64 = number("--gigabytes", 10);
    if let Some(dir) = argument("--dir") {
        let (sizes, total) = ([usize::try_from(number("--body", 0)).unwrap()], gigabytes.min(2) * GIGABYTE);
        let load = Load { max_bytes: 4096 * MIB, total, sizes: &sizes, rooms: number("--rooms", 1) };
        let step = if argument("--step").as_deref() == Some("fill") { fill } else { reopen };
        return step(&load, dir.as_ref());
    }
    let wanted = |part: &str| argument("--only").is_none_or(|only| only == part);
    if wanted("bursts") {
        report(&Load { max_bytes: 512 * MIB, total: gigabytes * GIGABYTE, sizes: &MIXED, rooms: 10_000 });
    }
    if wanted("share") {
        for (max_bytes, size) in
            [16 * MIB, 256 * MIB].into_iter().flat_map(|max| [200, 10_000, 900_000].map(|size| (max, size)))
        {
            report(&Load { max_bytes, total: max_bytes + 32 * MIB, sizes: &[size], rooms: 10_000 });
        }
    }
    if wanted("restart") {
        [(200, 200_000), (10_000, 10_000)].into_iter().for_each(|(body, rooms)| restart(gigabytes, body, rooms));
    }
}

fn argument(name: &str) -> Option<String> {
    env::args().skip_while(|word| word != name).nth(1)
}

fn report(load: &Load<'_>) {
    let outcome = load.run();
    let percent = |bytes: u64| bytes * 100 / load.max_bytes;
    println!(
        "{} MB of {:?} B into {} MiB: {} MB/s, files at most {} %, bodies retained {} %",
        load.total / 1_000_000,
        load.sizes,
        load.max_bytes / MIB,
        u128::from(load.total) / outcome.writing.as_micros(),
        percent(outcome.peak_file_bytes),
        percent(outcome.retained),
    );
    assert!(outcome.peak_file_bytes <= load.max_bytes, "the files exceeded max_bytes");
    assert!(outcome.retained > load.max_bytes / 2, "less than half of max_bytes holds history");
}

/// Fills a store in one process, kills that, and opens the store in another.
fn restart(gigabytes: u64, body: u64, rooms: u64) {
    let dir = tempfile::tempdir().unwrap();
    let step = |step: &str| {
        let mut command = Command::new(env::current_exe().unwrap());
        command.args(["--step", step, "--dir"]).arg(dir.path());
        for (name, value) in [("--gigabytes", gigabytes), ("--body", body), ("--rooms", rooms)] {
            command.args([name, &value.to_string()]);
        }
        command
    };
    let mut writer = step("fill").stdout(Stdio::piped()).spawn().unwrap();
    let line = BufReader::new(writer.stdout.take().unwrap()).lines().next();
    writer.kill().unwrap();
    writer.wait().unwrap();
    println!("{}", line.unwrap().unwrap());
    assert!(step("open").status().unwrap().success());
}

fn fill(load: &Load<'_>, dir: &Path) {
    let store = open(Kind::Sled(load::config(dir, load.max_bytes)), START_MS).unwrap().store;
    let records = load.write(&store);
    println!(
        "{records} records of {:?} B in {} rooms: {} MiB resident, then SIGKILL",
        load.sizes,
        load.rooms,
        memory("VmRSS")
    );
    loop {
        thread::park();
    }
}

fn reopen(load: &Load<'_>, dir: &Path) {
    let began = Instant::now();
    let opened = open(Kind::Sled(load::config(dir, load.max_bytes)), START_MS).unwrap();
    let (took, live) = (began.elapsed(), opened.store.stats().live_bytes);
    assert!(opened.quarantined.is_none() && live > load.total / 10 * 9);
    let (cpu_ms, resident, peak, began) = (cpu_ms(), memory("VmRSS"), memory("VmHWM"), Instant::now());
    for count in 0..READS {
        let Record { slot, room, .. } = load.record(count.into(), Bytes::new());
        let query =
            Query { slot, room, after: 0, upto: u64::MAX, limit: 20, max_bytes: usize::MAX, newest: true, keep: 1000 };
        let (reply, page) = mpsc::channel();
        opened.store.read(query, move |page| reply.send(page).unwrap()).unwrap();
        assert!(!page.recv().unwrap().unwrap().records.is_empty());
    }
    let read = began.elapsed() / READS;
    println!(
        "  open: {took:.2?} ({cpu_ms} ms of CPU),  {resident} MiB resident (peak {peak} MiB); the last 20 of a room: {read:.0?}"
    );
    opened.store.close().unwrap();
}

/// The CPU time of the calling thread. On an idle machine it equals the duration of the open.
fn cpu_ms() -> u64 {
    let times = fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    times.split(' ').next().unwrap().parse::<u64>().unwrap() / 1_000_000
}

/// A memory field of `/proc/self/status`, in MiB.
fn memory(name: &str) -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with(name)).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() / 1024
}
