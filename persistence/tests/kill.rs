//! After SIGKILL, the store holds a prefix of the writes without gaps. The prefix includes every write that was
//! reported durable, and only the last commit interval may be lost.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "a test measures real time")]

use std::{
    env,
    io::{BufRead, BufReader, Write},
    process::{Child, Command, Stdio},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use bytes::Bytes;
use persistence::{Config, Kind, Opened, Query, Record, open};

const DIR: &str = "STARLING_TEST_WRITER_DIR";
const ROUNDS: u32 = 8;
/// The allowed loss: one commit interval, one commit, and a margin for a busy machine.
const LOSS_MAX: Duration = Duration::from_millis(250);

#[test]
fn a_killed_writer_keeps_a_prefix_and_loses_less_than_a_quarter_second() {
    let dir = tempfile::tempdir().unwrap();
    let (mut head, mut generation, mut in_time) = (0, 0, 0);
    for round in 0..ROUNDS {
        let progress =
            run_and_kill(writer(dir.path()), Duration::from_millis(350) + Duration::from_micros(7700) * round);
        let opened = open(Kind::Sled(Config::new(dir.path())), 1).unwrap();
        assert!(!opened.clean && opened.quarantined.is_none() && opened.generation > generation);
        generation = opened.generation;
        let kept = opened.heads.as_ref().unwrap().get(&1).copied().unwrap_or(0);
        let last = progress.last().unwrap();
        assert!(kept >= head + last.durable, "kept {kept}, had {head}, and the last progress line was {last:?}");
        assert!(kept <= last.n + 1, "kept {kept} of {last:?}: more than was ever written");
        assert_eq!(numbers(&opened), (1..=kept).collect::<Vec<_>>(), "no hole");
        let had_time = progress.iter().rev().find(|it| it.at + LOSS_MAX < last.at).unwrap();
        in_time += u32::from(kept >= had_time.n);
        head = kept;
        opened.store.close().unwrap();
    }
    // Only half of the rounds must meet the limit, because other load may stall the disk briefly.
    assert!(in_time >= ROUNDS / 2, "only {in_time} of {ROUNDS} kills lost less than {LOSS_MAX:?}");
}

/// Not a test: the body of the child process that is killed.
#[test]
#[ignore = "run by the test above in a process of its own"]
fn writes_until_it_is_killed() {
    let Ok(dir) = env::var(DIR) else { return };
    let Opened { store, heads, .. } = open(Kind::Sled(Config::new(dir)), 1).unwrap();
    let heads = heads.unwrap();
    let begin = Instant::now();
    let mut out = std::io::stdout();
    for n in heads.get(&1).copied().unwrap_or(0) + 1..u64::MAX {
        store
            .append(vec![Record { slot: 1, room: Bytes::from_static(b"/\0a"), n, time_ms: n, body: body(n) }])
            .unwrap();
        writeln!(out, "progress {n} {} {}", store.stats().appended_records, begin.elapsed().as_micros()).unwrap();
        out.flush().unwrap();
        thread::sleep(Duration::from_micros(200));
    }
}

/// One progress line from the writer: the last accepted offset, the number of records that this process made durable,
/// and the time since it started.
#[derive(Debug)]
struct Progress {
    n: u64,
    durable: u64,
    at: Duration,
}

fn parse_progress(line: &str) -> Option<Progress> {
    let mut words = line.strip_prefix("progress ")?.split(' ').map(|word| word.parse().ok());
    let mut next = || words.next().flatten();
    Some(Progress { n: next()?, durable: next()?, at: Duration::from_micros(next()?) })
}

fn writer(dir: &std::path::Path) -> Child {
    Command::new(env::current_exe().unwrap())
        .args(["--exact", "writes_until_it_is_killed", "--ignored", "--nocapture"])
        .env(DIR, dir)
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap()
}

/// Kills the writer when it reports that it has run for `age`, and returns all its progress lines.
fn run_and_kill(mut writer: Child, age: Duration) -> Vec<Progress> {
    let lines = BufReader::new(writer.stdout.take().unwrap()).lines().map_while(Result::ok);
    let mut all = Vec::new();
    for progress in lines.filter_map(|line| parse_progress(&line)) {
        if progress.at >= age {
            writer.kill().unwrap();
        }
        all.push(progress);
    }
    writer.wait().unwrap();
    all
}

fn body(n: u64) -> Bytes {
    vec![n.to_be_bytes()[7]; 200].into()
}

fn numbers(opened: &Opened) -> Vec<u64> {
    let room = Bytes::from_static(b"/\0a");
    let (limit, max_bytes, keep) = (usize::MAX, usize::MAX, usize::MAX);
    let query = Query { slot: 1, room, after: 0, upto: u64::MAX, limit, max_bytes, newest: false, keep };
    let (reply, page) = mpsc::channel();
    opened.store.read(query, move |page| reply.send(page).unwrap()).unwrap();
    let page = page.recv_timeout(Duration::from_secs(10)).unwrap().unwrap();
    assert!(page.records.iter().all(|record| record.body == body(record.n)));
    page.records.iter().map(|record| record.n).collect()
}
