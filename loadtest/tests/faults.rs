//! Runs the `loadtest` binary against a server with injected faults, and checks each fault's report and exit code.

#![expect(clippy::unwrap_used, reason = "a test helper that cannot go on fails its test")]

mod support;

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Output, Stdio};

use serde_json::Value;

use support::{Fault, serve};

/// Performs a short run against `fault` with extra arguments. Returns the exit code and JSON report.
fn run(fault: Fault, more: &str) -> (i32, Value) {
    let options =
        format!("--members 6 --arrivals 1000 --rate 40 --duration 500ms --json - {more} --expect slip.p99<10s");
    report(&broadcast(fault, &options).output().unwrap())
}

/// The command that runs the `broadcast` preset against a new server with `fault`.
fn broadcast(fault: Fault, options: &str) -> Command {
    command(&format!("run broadcast --target http://{} {options}", serve(fault)))
}

fn command(line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_loadtest"));
    command.args(line.split_whitespace());
    command
}

fn loadtest(line: &str) -> Output {
    command(line).output().unwrap()
}

fn spawn(command: &mut Command) -> Child {
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

/// The counts with these names in the first step.
fn counts<const N: usize>(json: &Value, names: [&str; N]) -> [u64; N] {
    names.map(|name| json["steps"][0][name].as_u64().unwrap())
}

/// Reads the child's standard error up to the next line that contains `text`.
fn await_line(child: &mut Child, text: &str) {
    // A larger buffer would take later lines away from the next call.
    let mut lines = BufReader::with_capacity(1, child.stderr.as_mut().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains(text)), "no line with {text:?}");
}

/// Sends SIGINT, and returns the exit code and JSON report.
fn interrupt(child: Child) -> (i32, Value) {
    let pid = rustix::process::Pid::from_child(&child);
    rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
    report(&child.wait_with_output().unwrap())
}

fn report(output: &Output) -> (i32, Value) {
    let json = serde_json::from_slice(&output.stdout).unwrap_or(Value::Null);
    assert!(!json.is_null(), "no report: {}", String::from_utf8_lossy(&output.stderr));
    (output.status.code().unwrap(), json)
}

/// The expectations that failed.
fn failed(json: &Value) -> Vec<&str> {
    let checks = json["steps"][0]["checks"].as_array().unwrap();
    checks.iter().filter(|check| check["passed"] == false).map(|check| check["expectation"].as_str().unwrap()).collect()
}

/// Asserts that no expectation failed. On a busy machine the run may still be invalid (exit code 98).
fn assert_good(code: i32, json: &Value) {
    assert_eq!(failed(json), [] as [&str; 0], "{json:#}");
    assert!(code == 0 || code == 98, "exit code {code}");
}

#[test]
fn a_good_server_passes_and_everything_is_in_the_report() {
    let (code, json) = run(Fault::None, "--history 7");
    assert_good(code, &json);
    let step = &json["steps"][0];
    assert_eq!(counts(&json, ["sent", "delivered", "stayed", "orders"]), [20, 120, 6, 1]);
    assert_eq!(step["latency"]["deliver"]["count"], 120);
    assert_eq!(step["latency"]["last"]["count"], 20);
    assert_eq!(step["latency"]["publish"]["count"], 20);
    assert_eq!(step["latency"]["join"]["count"], 6);
    assert_eq!(step["history"], serde_json::json!([7, 7]));
    assert_eq!(json["parameters"]["plan"], "0..6@6ms, hold 500ms");
    assert!(json["machine"]["cores"].as_u64().unwrap() > 0);
}

#[test]
fn a_lost_message_is_found_and_makes_another_order() {
    let (code, json) = run(Fault::Lose, "--settle 2s");
    assert_eq!((code, failed(&json)), (99, vec!["lost==0", "orders<=1"]));
    assert_eq!(json["steps"][0]["lost"], 1);
}

#[test]
fn a_loss_counts_although_its_member_reconnects_later() {
    let options = "--members 2 --rate 40 --duration 2s --storm 100%@1500ms --reconnect at-once --json -";
    let (code, json) = report(&broadcast(Fault::Lose, options).output().unwrap());
    assert_eq!((code, counts(&json, ["stayed", "lost"])), (99, [0, 1]));
}

#[test]
fn a_duplicated_message_is_found() {
    let (code, json) = run(Fault::Duplicate, "");
    assert_eq!((code, failed(&json)), (99, vec!["duplicated==0"]));
    assert_eq!(json["steps"][0]["duplicated"], 1);
}

#[test]
fn a_reordered_message_is_found_and_makes_another_order() {
    let (code, json) = run(Fault::Swap, "");
    assert_eq!((code, failed(&json)), (99, vec!["reordered==0", "orders<=1"]));
    assert_eq!(counts(&json, ["reordered", "lost"]), [1, 0]);
}

#[test]
fn a_refused_message_does_not_count_as_lost() {
    let (code, json) = run(Fault::Refuse, "");
    assert_eq!((code, failed(&json)), (99, vec!["refused==0"]));
    assert_eq!(json["steps"][0]["refusals"]["overloaded"], 1);
    assert_eq!(counts(&json, ["lost", "accepted"]), [0, 19]);
}

#[test]
fn an_unacked_message_does_not_count_as_lost() {
    let (code, json) = run(Fault::NoAck, "--settle 3s");
    assert_eq!((code, failed(&json)), (99, vec!["refused==0"]));
    assert_eq!(counts(&json, ["lost", "unanswered"]), [0, 1]);
}

#[test]
fn an_offset_that_goes_back_is_found() {
    let (code, json) = run(Fault::OffsetBack, "");
    assert_eq!((code, failed(&json)), (99, vec!["offsets_back==0"]));
}

#[test]
fn a_disconnect_is_found_and_the_other_members_are_still_counted() {
    let (code, json) = run(Fault::Disconnect, "");
    assert_eq!((code, failed(&json)), (99, vec!["disconnects==0"]));
    assert_eq!(counts(&json, ["stayed", "lost"]), [5, 0]);
}

#[test]
fn several_workers_and_publishers_see_one_order() {
    let (code, json) = run(Fault::None, "--procs 3 --publishers 4 --source-ips 127.0.0.2-127.0.0.3");
    assert_good(code, &json);
    assert_eq!(counts(&json, ["delivered", "orders"]), [120, 1]);
    assert_eq!(json["steps"][0]["generator"]["cores"].as_array().unwrap().len(), 3);
}

#[test]
fn faults_are_found_across_workers_too() {
    let (code, json) = run(Fault::Lose, "--procs 3 --settle 2s");
    assert_eq!((code, json["steps"][0]["lost"].as_u64()), (99, Some(1)));
}

#[test]
fn the_emit_dialect_does_not_expect_ordering() {
    let (code, json) = run(Fault::Swap, "--dialect emit:join,publish");
    assert_good(code, &json);
    assert_eq!(json["steps"][0]["reordered"], 1);
}

#[test]
fn a_closed_loop_keeps_its_number_outstanding() {
    let output = broadcast(Fault::None, "--members 5 --outstanding 2 --duration 300ms --json -").output().unwrap();
    let (code, json) = report(&output);
    assert_good(code, &json);
    let [sent, delivered, stalls] = counts(&json, ["sent", "delivered", "stalls"]);
    assert!(sent > 2, "only {sent} messages: nothing was released");
    assert_eq!((delivered, stalls), (sent * 5, 0));
}

#[test]
fn ramping_down_loses_nothing_for_the_remaining_members() {
    let plan = "0..6@10ms, hold 300ms, 6..2@10ms, hold 300ms, 2..4@10ms, hold 300ms";
    let (_, json) = report(&broadcast(Fault::None, "--rate 40 --json - --plan").arg(plan).output().unwrap());
    let stayed: Vec<_> =
        json["steps"].as_array().unwrap().iter().map(|step| step["stayed"].as_u64().unwrap()).collect();
    assert_eq!(stayed, [6, 2, 4]);
    for step in json["steps"].as_array().unwrap() {
        assert_eq!((step["lost"].as_u64(), step["duplicated"].as_u64()), (Some(0), Some(0)), "{step:#}");
    }
}

#[test]
fn a_message_of_an_earlier_phase_is_foreign_in_the_next() {
    let plan = "0..2@10ms, hold 300ms, hold 300ms";
    let (_, json) = report(&broadcast(Fault::Replay, "--rate 40 --json - --plan").arg(plan).output().unwrap());
    let values = |name: &str| [0, 1].map(|step| json["steps"][step][name].as_u64().unwrap());
    assert_eq!((values("duplicated"), values("foreign"), values("lost")), ([1, 0], [0, 1], [0, 0]));
}

#[test]
fn a_search_finds_the_highest_rate_and_the_bottleneck() {
    let target = format!("http://{}", serve(Fault::Overload));
    let (code, json) = report(&loadtest(&format!(
        "find broadcast --target {target} --members 2 --rate 5 --each 1s --slo deliver.p99<10s --within 1.3 --json -"
    )));
    let found = &json["found"];
    // The server accepts 40 messages per second, or fewer if a busy machine sends them in bursts.
    let rate = found["rate"].as_f64().unwrap();
    assert!(code == 0 && (5.0..=48.0).contains(&rate), "exit code {code}: {found:#}");
    assert!(found["failed"][0].as_str().unwrap().starts_with("refused==0"), "{found:#}");
    assert!(found["limit"].as_str().unwrap().contains("overloaded"), "{found:#}");
}

#[test]
fn members_reconnect_after_a_storm() {
    let (_, json) = run(Fault::None, "--reconnect at-once --storm 100%@100ms");
    let step = &json["steps"][0];
    assert_eq!(counts(&json, ["struck", "returned", "away"]), [6, 6, 0], "{step:#}");
    assert_eq!(counts(&json, ["stayed", "disconnects", "lost"]), [0, 0, 0], "{step:#}");
    assert_eq!(step["latency"]["reconnect"]["count"], 6);
}

#[test]
fn churn_replaces_every_member_that_leaves() {
    let (_, json) = run(Fault::None, "--churn 200ms");
    let step = &json["steps"][0];
    let value = |name: &str| step[name].as_u64().unwrap();
    assert!(value("left") > 3, "six members that stay a fifth of a second each: {step:#}");
    assert_eq!((value("away"), value("disconnects"), value("duplicated")), (0, 0, 0), "{step:#}");
    assert_eq!(step["latency"]["join"]["count"].as_u64(), Some(6 + value("left")));
}

#[test]
fn a_disconnected_member_reconnects_with_the_official_delay() {
    let options = "--members 6 --rate 40 --duration 4s --json - --expect slip.p99<10s";
    let (_, json) = report(&broadcast(Fault::Disconnect, options).output().unwrap());
    assert_eq!(counts(&json, ["disconnects", "returned", "away"]), [1, 1, 0]);
    let pause = json["steps"][0]["latency"]["reconnect"]["p50_ms"].as_f64().unwrap();
    assert!((500.0..3900.0).contains(&pause), "{pause} ms");
}

#[test]
fn every_file_of_a_report_can_be_made_again_from_its_json() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let files = |prefix: &str| {
        ["html", "csv", "md"].map(|kind| format!("--{kind} {}", path(&format!("{prefix}.{kind}")))).join(" ")
    };
    let json = path("a.json");
    let options = format!("--members 3 --duration 1500ms --json {json} {}", files("a"));
    let first = broadcast(Fault::None, &options).output().unwrap();
    assert!(String::from_utf8_lossy(&first.stdout).contains("one identical order"));
    assert!(loadtest(&format!("report {json} {}", files("b"))).status.success());
    for kind in ["html", "csv", "md"] {
        let read = |prefix: &str| std::fs::read_to_string(path(&format!("{prefix}.{kind}"))).unwrap();
        assert!(read("a") == read("b") && read("a").len() > 100, "{kind}");
    }
    let compared = loadtest(&format!("compare {json} {json} --fail-over 1"));
    assert!(compared.status.success(), "{}", String::from_utf8_lossy(&compared.stderr));
}

#[test]
fn compare_shows_the_figures_of_the_report() {
    let folder = tempfile::tempdir().unwrap();
    let json = folder.path().join("run.json").display().to_string();
    for pace in ["--rate 40", "--outstanding 2"] {
        let (target, pid) = (serve(Fault::None), std::process::id());
        let line = format!("run broadcast --target http://{target} --members 3 --duration 1s {pace}");
        let report = String::from_utf8(loadtest(&format!("{line} --server-pid {pid} --json {json}")).stdout).unwrap();
        let compared = String::from_utf8(loadtest(&format!("compare {json} {json}")).stdout).unwrap();
        for (name, label, before, after) in [
            ("deliveries/s", "  deliveries ", "(", "/s)"),
            ("latency p50", "  deliver ", "p50 ", " "),
            ("latency p99", "  deliver ", "p99 ", " "),
            ("server CPU-s", "  server ", "cores  ", " CPU s per million"),
            ("server memory", "  server ", "RSS ", "  "),
        ] {
            let shown = compared.lines().find(|line| line.contains(name)).unwrap()[39..51].trim();
            let reported = report.lines().find(|line| line.starts_with(label)).unwrap();
            assert!(reported.contains(&format!("{before}{shown}{after}")), "{name}\n{compared}\n{report}");
        }
    }
}

#[test]
fn lines_of_the_marks_file_appear_in_the_report() {
    let folder = tempfile::tempdir().unwrap();
    let marks = folder.path().join("marks");
    let mut child = spawn(broadcast(Fault::None, "--members 2 --duration 30s --json - --marks").arg(&marks));
    await_line(&mut child, "s  members ");
    std::fs::write(&marks, "node-1 killed\n").unwrap();
    await_line(&mut child, "node-1 killed");
    let (_, json) = interrupt(child);
    let marks = json["timeline"]["marks"].as_array().unwrap();
    assert!(marks.iter().any(|mark| mark["kind"] == "user" && mark["text"] == "node-1 killed"), "{marks:#?}");
}

#[test]
fn a_server_that_needs_another_dialect_or_rule_is_explained() {
    for (fault, code, advice) in [(Fault::IgnoreJoins, 3, "--dialect"), (Fault::MembersOnly, 99, "allow_publish")] {
        let output = broadcast(fault, "--members 2 --duration 1s").output().unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.code() == Some(code) && text.contains(advice), "{text}");
    }
}

#[test]
fn a_server_that_refuses_all_connections_is_exit_code_three() {
    let output = broadcast(Fault::RefuseConnect, "--members 2 --duration 1s").output().unwrap();
    assert_eq!(output.status.code(), Some(3));
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(stderr.contains("no client could connect") && stderr.contains("503"), "{stderr}");
}

#[test]
fn an_invalid_command_line_is_exit_code_two() {
    for line in [
        "run broadcast --target http://192.0.2.1:3000",
        "run broadcast --target http://127.0.0.1:1 --server-pid 999999999",
        "run broadcast --target http://127.0.0.1:1 --expect never==0",
        "run",
    ] {
        assert_eq!(loadtest(line).status.code(), Some(2), "{line}");
    }
}

/// Starts a run of `plan`, sends SIGINT after a progress line with `text`, and returns the exit code and JSON report.
fn interrupted(plan: &str, text: &str) -> (i32, Value) {
    let mut child = spawn(broadcast(Fault::None, "--json - --plan").arg(plan));
    await_line(&mut child, text);
    interrupt(child)
}

#[test]
fn an_interrupt_ends_a_measurement_early_and_still_writes_the_report() {
    let (code, json) = interrupted("0..3@1ms, hold 60s", "/s  p50 ");
    assert_eq!((code, json["verdict"].as_str()), (130, Some("interrupted")));
    assert_eq!(counts(&json, ["stayed", "lost"]), [3, 0]);
}

#[test]
fn an_interrupt_while_members_arrive_ends_with_an_empty_report() {
    let (code, json) = interrupted("0..60@60s, hold 60s", "s  members ");
    assert_eq!((code, json["steps"].as_array().map(Vec::len)), (130, Some(0)));
}

#[test]
fn remote_workers_require_the_shared_key() {
    let folder = tempfile::tempdir().unwrap();
    let key = |name: &str, text: &str| {
        let path = folder.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let (right, wrong) = (key("right", "a key of sixteen bytes\n"), key("wrong", "another key of many bytes"));
    let mut listener =
        command("worker --listen 127.0.0.1:0 --key-file").arg(&right).stdout(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(listener.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let worker = line.trim().rsplit(' ').next().unwrap().to_owned();

    let target = format!("http://{}", serve(Fault::None));
    let run = |key: &str| {
        loadtest(&format!(
            "run broadcast --target {target} --members 6 --rate 40 --duration 500ms --json - --expect slip.p99<10s \
             --workers {worker},{worker} --worker-key-file {key}"
        ))
    };
    let (code, json) = report(&run(&right));
    assert_good(code, &json);
    assert_eq!(json["steps"][0]["delivered"], 120);
    assert_eq!(json["steps"][0]["generator"]["cores"].as_array().unwrap().len(), 2);
    let refused = run(&wrong);
    assert_eq!(refused.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("another key"));
    listener.kill().unwrap();
    listener.wait().unwrap();
}
