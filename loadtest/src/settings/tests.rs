//! Tests which command lines are accepted or rejected, and the error messages.

use clap::Parser;

use super::*;

#[derive(Parser)]
struct RunCommand {
    #[command(flatten)]
    args: RunArgs,
}

/// Parses and validates a command line. The first word, the subcommand, is ignored.
pub(crate) fn parse<'a>(words: impl IntoIterator<Item = &'a str>) -> Result<Settings, String> {
    let command = RunCommand::try_parse_from(words).map_err(|error| error.to_string())?;
    command.args.check(20_000).map_err(|error| error.to_string())
}

fn check(line: &str) -> Result<Settings, String> {
    parse(line.split_whitespace())
}

#[test]
fn the_defaults_are_one_room_and_ten_messages_a_second() {
    let settings = check("run broadcast --target http://127.0.0.1:3000").unwrap();
    assert_eq!(settings.pace, Pace::Open { per_second: 10.0 });
    assert_eq!((settings.publishers, settings.rooms, settings.procs, settings.payload), (1, 1, 1, 128));
    assert_eq!(settings.plan.to_string(), "0..1000@1s, hold 30s");
    assert!(!settings.stops_at_failure);
}

#[test]
fn the_baseline_preset_steps_from_2500_to_17500_members() {
    let settings = check("run baseline --target http://127.0.0.1:3000 --arrivals 2500 --duration 1s").unwrap();
    assert!(settings.plan.to_string().starts_with("0..2500@1s, hold 1s, 2500..3000@200ms, hold 1s, 3000..3500"));
    assert_eq!(settings.plan.peak(), 17_500);
    assert!(settings.stops_at_failure);
}

#[test]
fn every_preset_can_be_run_on_this_kind_of_machine() {
    for (name, _) in crate::scenario::PRESETS {
        check(&format!("run {name} --target http://127.0.0.1:3000")).unwrap();
    }
}

#[test]
fn a_remote_target_needs_allow_remote() {
    let refused = check("run broadcast --target http://192.0.2.1:3000").unwrap_err();
    assert!(refused.contains("--allow-remote"), "{refused}");
    check("run broadcast --target http://192.0.2.1:3000 --allow-remote").unwrap();
}

#[test]
fn too_few_processes_is_an_error_that_suggests_procs() {
    let line = "run broadcast --target http://127.0.0.1:3000 --target http://127.0.0.1:3010 --members 30000";
    assert_eq!(check(line).unwrap().procs, 2);
    let refused = check(&format!("{line} --procs 1")).unwrap_err();
    assert!(refused.contains("--procs 2"), "{refused}");
    assert_eq!(check(&format!("{line} --procs 4")).unwrap().procs, 4);
}

#[test]
fn the_auth_payload_is_omitted_from_reports() {
    let settings = check(r#"run broadcast --target http://127.0.0.1:3000 --auth {"token":"s3cret"}"#).unwrap();
    assert_eq!(settings.auth, r#"{"token":"s3cret"}"#);
    assert!(!serde_json::to_string(&settings).unwrap().contains("s3cret"));
}

#[test]
fn invalid_command_lines_are_rejected() {
    for line in [
        "run broadcast",
        "run nothing --target http://127.0.0.1:3000",
        "run broadcast --target 127.0.0.1:3000",
        "run broadcast --target ftp://127.0.0.1",
        "run broadcast --target http://127.0.0.1:3000/?EIO=4",
        "run broadcast --target http://127.0.0.1:3000/a --path /b",
        "run broadcast --target http://127.0.0.1:3000 --ca Cargo.toml",
        "run broadcast --target https://127.0.0.1:3000 --ca Cargo.toml",
        "run broadcast --target https://127.0.0.1:3000 --dialect nats",
        "run broadcast --target http://127.0.0.1:3000 --admin https://127.0.0.1:3001",
        "run broadcast --target http://127.0.0.1:3000 --compression brotli",
        "run rooms --target http://127.0.0.1:3000 --dialect send:message",
        "run broadcast --target http://127.0.0.1:3000 --members 0",
        "run broadcast --target http://127.0.0.1:3000 --rate -1",
        "run broadcast --target http://127.0.0.1:3000 --rate nan",
        "run broadcast --target http://127.0.0.1:3000 --outstanding 0",
        "run broadcast --target http://127.0.0.1:3000 --outstanding 1 --rate 5",
        "run broadcast --target http://127.0.0.1:3000 --publishers 10001",
        "run broadcast --target http://127.0.0.1:3000 --namespace chat",
        "run broadcast --target http://127.0.0.1:3000 --expect lost",
        "run broadcast --target http://127.0.0.1:3000 --dialect redis",
        "run broadcast --target http://127.0.0.1:3000 --duration soon",
        "run broadcast --target http://127.0.0.1:3000 --auth token",
        "run broadcast --target http://127.0.0.1:3000 --zipf -1",
        "run broadcast --target http://127.0.0.1:3000 --churn 0s",
        "run broadcast --target http://127.0.0.1:3000 --members 5 --plan 0..1@1s,hold_1s",
        "run mixed --target http://127.0.0.1:3000 --members 5",
    ] {
        assert!(check(line).is_err(), "{line}");
    }
}

#[test]
fn letter_case_is_ignored_and_months_are_named() {
    let typed = "run broadcast --target HTTP://127.0.0.1:3000 --transport WebSocket --dialect Room --reconnect Never";
    assert_eq!(check(&format!("{typed} --duration 5S")).unwrap().plan.to_string(), "0..1000@1s, hold 5s");
    for flag in ["--duration 1M", "--churn 1M", "--plan 0..1@1M"] {
        assert!(check(&format!("{typed} {flag}")).unwrap_err().contains("minutes"), "{flag}");
    }
}
