//! Tests of the `starling` command line: what each command prints to which stream, and its exit code.
//!
//! No test needs a free port or a running node. `STARLING_` variables from the test environment are removed.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::thread;

use serde_json::json;
use tempfile::TempDir;

/// A temporary directory that holds these files.
fn directory(files: &[(&str, &str)]) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    files.iter().for_each(|(name, text)| fs::write(dir.path().join(name), text).unwrap());
    dir
}

/// Runs the program in `dir`, and returns its exit code, standard output and standard error.
fn starling(dir: &TempDir, arguments: &[&str], environment: &[(&str, &str)]) -> (i32, String, String) {
    let mut program = crate::support::node::program();
    let output = program.args(arguments).envs(environment.iter().copied()).current_dir(dir).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

fn run(arguments: &[&str]) -> (i32, String, String) {
    starling(&directory(&[]), arguments, &[])
}

#[test]
fn version_and_help_print_to_standard_output() {
    let (code, out, err) = run(&["version"]);
    assert_eq!((code, out.as_str(), err.as_str()), (0, concat!("starling ", env!("CARGO_PKG_VERSION"), "\n"), ""));
    let (code, out, _) = run(&["--help"]);
    assert_eq!(code, 0);
    for command in [
        "serve",
        "dev",
        "config",
        "status",
        "doctor",
        "history",
        "completions",
        "version",
        "--listen",
        "--cluster-key-file",
    ] {
        assert!(out.contains(command), "{command}");
    }
}

#[test]
fn a_wrong_call_is_a_usage_error() {
    for arguments in [&["--bogus"][..], &["nonsense"], &["dev", "--nodes", "0"], &["status", "--admin", "nowhere"]] {
        let (code, out, err) = run(arguments);
        assert_eq!((code, out.as_str()), (2, ""), "{arguments:?}");
        assert!(!err.is_empty());
    }
}

#[test]
fn each_configuration_error_is_one_line_on_standard_error_and_exits_with_78() {
    let dir = directory(&[("s.toml", "[socketio]\nping_intervall = \"25s\"\nping_timeout = 3\n")]);
    for command in [&["config", "check"][..], &["config", "show"], &["serve"], &[]] {
        let arguments = [command, &["--config", "s.toml", "--listen", "0.0.0.0:3000"]].concat();
        let (code, out, err) = starling(&dir, &arguments, &[]);
        assert_eq!((code, out.as_str()), (78, ""), "{command:?}");
        let lines: Vec<_> = err.lines().collect();
        assert_eq!(lines.len(), 4, "{err}");
        assert!(lines[0].starts_with("error[C014]: unknown key \"socketio.ping_intervall\" at s.toml:2:1"), "{err}");
        assert!(lines[1].starts_with("error[C012]:") && lines[1].contains(" at s.toml:3:1"), "{err}");
        assert!(lines[2].starts_with("error[C020]:") && lines[2].contains("auth.anonymous = true"), "{err}");
        assert!(lines[3].starts_with("error[C021]: no [[namespace]] is written"), "{err}");
    }
}

#[test]
fn a_missing_or_unreadable_file_is_a_bad_configuration() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("binary"), [0xff, 0xfe, 0x00]).unwrap();
    for file in ["gone.toml", "binary", "."] {
        let (code, _, err) = starling(&dir, &["config", "check", "--config", file], &[]);
        assert_eq!(code, 78, "{file}");
        assert!(err.starts_with(&format!("error[C010]: cannot read {file}: ")) && err.lines().count() == 1, "{err}");
    }
}

#[test]
fn show_prints_the_origin_of_each_value() {
    let dir = directory(&[("s.toml", "[limits]\nconnections = 5\nnamespaces = 3\n[[namespace]]\nname = \"/\"\n")]);
    let arguments = ["config", "show", "--origin", "--config", "s.toml", "--node", "gw-3"];
    let environment = [("STARLING_LIMITS__CONNECTIONS", "9"), ("STARLING_PORT", "tcp://10.0.0.1:3000")];
    let (code, out, err) = starling(&dir, &arguments, &environment);
    assert_eq!((code, err.as_str()), (0, ""));
    let line =
        |start: &str| out.lines().find(|line| line.starts_with(start)).unwrap().split_whitespace().collect::<Vec<_>>();
    assert_eq!(line("connections"), ["connections", "=", "9", "#", "environment", "STARLING_LIMITS__CONNECTIONS"]);
    assert_eq!(line("namespaces"), ["namespaces", "=", "3", "#", "s.toml:3:1"]);
    assert_eq!(line("node"), ["node", "=", "\"gw-3\"", "#", "flag", "--node"]);
    assert_eq!(line("path"), ["path", "=", "\"/socket.io/\"", "#", "default"]);
}

#[test]
fn init_writes_a_file_that_is_good_and_never_overwrites_one() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(starling(&dir, &["config", "init", "new.toml"], &[]).0, 0);
    assert_eq!(starling(&dir, &["config", "check", "--config", "new.toml"], &[]).0, 0);
    fs::write(dir.path().join("new.toml"), "precious").unwrap();
    let (code, _, err) = starling(&dir, &["config", "init", "new.toml"], &[]);
    assert_eq!(code, 1);
    assert!(err.contains("cannot create new.toml"), "{err}");
    assert_eq!(fs::read_to_string(dir.path().join("new.toml")).unwrap(), "precious");
}

#[test]
fn env_prints_variables_that_the_program_itself_accepts() {
    let (code, out, _) = run(&["config", "env"]);
    assert_eq!(code, 0);
    let variables: Vec<_> = out.lines().filter_map(|line| line.strip_prefix("STARLING_")?.split_once('=')).collect();
    assert!(variables.len() > 30);
    let named: Vec<_> = variables.iter().map(|(name, value)| (format!("STARLING_{name}"), *value)).collect();
    let environment: Vec<_> = named.iter().map(|(name, value)| (name.as_str(), *value)).collect();
    let (code, _, err) = starling(&directory(&[]), &["config", "check"], &environment);
    assert_eq!((code, err.as_str()), (0, ""));
}

#[test]
fn config_and_version_commands_have_json_output() {
    let dir = directory(&[("s.toml", "[socketio]\nping_intervall = \"25s\"\n[[namespace]]\nname = \"/\"\n")]);
    let json = |arguments: &[&str]| {
        let (code, out, err) = starling(&dir, arguments, &[]);
        assert_eq!(err, "", "{arguments:?}");
        (code, serde_json::from_str::<serde_json::Value>(&out).unwrap())
    };
    let (code, checked) = json(&["config", "check", "--json", "--config", "s.toml"]);
    let problem = json!({
        "severity": "error", "code": "C014", "at": "s.toml:2:1",
        "message": "unknown key \"socketio.ping_intervall\"", "hint": "did you mean \"ping_interval\"?",
    });
    assert_eq!((code, checked), (78, json!({ "good": false, "problems": [problem] })));
    let good = json!({ "good": true, "problems": [] });
    assert_eq!(json(&["config", "check", "--json"]), (0, good));
    let (code, shown) = json(&["config", "show", "--json", "--node", "gw-3"]);
    assert_eq!((code, &shown["cluster.node"]), (0, &json!({ "value": "gw-3", "origin": "flag --node" })));
    assert_eq!(shown["limits.namespaces"], json!({ "value": 8, "origin": "default" }));
    assert_eq!(shown["socketio.transports"]["value"], json!(["polling", "websocket"]));
    let (code, variables) = json(&["config", "env", "--json"]);
    let listen = variables.as_array().unwrap().iter().find(|row| row["key"] == "server.listen").unwrap();
    assert_eq!((code, &listen["variable"]), (0, &json!("STARLING_SERVER__LISTEN")));
    assert_eq!(json(&["version", "--json"]).1["version"], env!("CARGO_PKG_VERSION"));
}

#[test]
fn a_world_readable_secret_causes_a_warning_and_is_never_printed() {
    let secret = "0123456789abcdef0123456789abcdef";
    let dir = directory(&[("key", secret)]);
    fs::set_permissions(dir.path().join("key"), fs::Permissions::from_mode(0o644)).unwrap();
    let flags = ["--cluster-key-file", "key"];
    let (code, out, err) = starling(&dir, &[&["config", "check"][..], &flags].concat(), &[]);
    assert_eq!((code, out.as_str()), (0, "the configuration is good\n"));
    assert!(err.starts_with("warning[C030]: \"cluster.key_file\":") && err.lines().count() == 1, "{err}");
    for command in [&["config", "show"][..], &["config", "show", "--origin"], &["config", "show", "--json"]] {
        let (code, out, err) = starling(&dir, &[command, &flags].concat(), &[]);
        assert_eq!(code, 0, "{err}");
        assert!(!out.contains(secret) && !err.contains(secret), "{out}{err}");
    }
}

#[test]
fn a_public_address_from_any_source_requires_explicit_access_rules() {
    for address in ["0.0.0.0:0", "[::]:0", "[::ffff:127.0.0.1]:0", "192.0.2.1:0"] {
        let dir = tempfile::tempdir().unwrap();
        let file = |rest: &str| fs::write(dir.path().join("s.toml"), rest).unwrap();
        let codes = |arguments: &[&str], environment: &[(&str, &str)]| {
            let (code, out, err) = starling(&dir, arguments, environment);
            assert_eq!((code, out.as_str()), (78, ""), "{address} {arguments:?} {environment:?}: {err}");
            err.lines().map(|line| line[6..10].to_owned()).collect::<Vec<_>>()
        };
        let variable = ("STARLING_SERVER__LISTEN", address);
        for command in [&[][..], &["serve"], &["config", "check"]] {
            assert_eq!(codes(command, &[variable]), ["C020", "C021"]);
            assert_eq!(codes(command, &[variable, ("STARLING_AUTH__ANONYMOUS", "true")]), ["C021"]);
        }
        assert_eq!(codes(&["serve", "--listen", address], &[]), ["C020", "C021"]);
        file(&format!("server.listen = \"{address}\"\n"));
        assert_eq!(codes(&["--config", "s.toml"], &[]), ["C020", "C021"]);
        file(&format!("server.listen = \"{address}\"\n[[namespace]]\nname = \"/\"\n"));
        assert_eq!(codes(&["--config", "s.toml"], &[]), ["C020"]);
    }
}

#[test]
fn dev_stays_on_loopback_regardless_of_the_environment() {
    let dir = tempfile::tempdir().unwrap();
    let environment = [("STARLING_SERVER__LISTEN", "0.0.0.0:0"), ("STARLING_STORE__KIND", "nonsense")];
    let (code, _, err) = starling(&dir, &["dev", "--nodes", "1", "--port", "7500"], &environment);
    // The `dev` command overrides the listen variable, so the only error is the store kind.
    assert_eq!(code, 1, "{err}");
    assert!(err.contains("error[C012]: \"store.kind\"") && !err.contains("public"), "{err}");
}

#[test]
fn every_shell_gets_its_completions() {
    for shell in ["bash", "elvish", "fish", "powershell", "zsh"] {
        let (code, out, err) = run(&["completions", shell]);
        assert_eq!((code, err.as_str()), (0, ""));
        assert!(out.contains("doctor") && out.contains("cluster-key-file"), "{shell}");
    }
    assert_eq!(run(&["completions", "tcsh"]).0, 2);
}

#[test]
fn doctor_reports_by_exit_code_and_creates_no_files() {
    let dir = tempfile::tempdir().unwrap();
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = other.local_addr().unwrap().to_string();
    for (address, expected, state) in [("127.0.0.1:0", 0, "ok"), (&*taken, 1, "fail")] {
        let arguments = ["doctor", "--listen", address, "--admin-listen", "127.0.0.1:0"];
        let (code, out, err) = starling(&dir, &arguments, &[]);
        assert_eq!((code, err.as_str()), (expected, ""), "{out}");
        let line = out.lines().find(|line| line.contains("client port")).unwrap();
        assert!(line.starts_with(state) && line.contains(address), "{out}");
        assert!(fs::read_dir(dir.path()).unwrap().next().is_none());
    }
}

#[test]
fn history_of_a_directory_without_a_store_is_an_error_and_makes_nothing() {
    let dir = directory(&[("in.jsonl", "{}\n")]);
    for (arguments, expected) in [
        (&["history", "export"][..], "error: there is no store in ./starling-data\n"),
        (&["history", "export", "out.jsonl", "--data-dir", "gone"], "error: there is no store in gone\n"),
        (
            &["history", "import", "gone.jsonl"],
            "error: cannot read gone.jsonl: No such file or directory (os error 2)\n",
        ),
        (&["history", "import", "in.jsonl"], "error: in.jsonl, line 1 is none of header, slot, message and end\n"),
    ] {
        assert_eq!(starling(&dir, arguments, &[]), (1, String::new(), expected.to_owned()), "{arguments:?}");
        let names: Vec<_> = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(names, ["in.jsonl"]);
    }
}

/// Starts a mock admin port that sends one response. The thread returns the request line that it received.
fn admin(response: String) -> (String, thread::JoinHandle<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let request = thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let mut request = [0; 1024];
        let length = stream.read(&mut request).unwrap();
        stream.write_all(response.as_bytes()).unwrap();
        String::from_utf8_lossy(&request[..length]).lines().next().unwrap_or_default().to_owned()
    });
    (url, request)
}

const FORBIDDEN: &str = "HTTP/1.0 403 Forbidden\r\n\r\n{\"code\":\"forbidden\",\"message\":\"no\"}";

/// The response to `GET /api/status` of a single node with this failure, if any.
fn status_response(failure: Option<&str>) -> String {
    let problem = |text| json!({"kind": "not_ready", "severity": "failure", "node": "gw-0", "text": text});
    let member = json!({
        "node": "gw-0", "ordinal": 0, "generation": 1, "state": "alive", "connections": 3, "slots": 4096,
    });
    let report = json!({
        "healthy": failure.is_none(),
        "problems": Vec::from_iter(failure.map(problem)),
        "cluster": {
            "members": [member], "links": [], "view": 1, "single_copy_slots": 4096, "safe_to_lose_one": false,
            "partial": false, "silent": [],
        },
        "workers": {"enabled": false, "nodes": []},
    });
    format!("HTTP/1.0 200 OK\r\n\r\n{report}")
}

#[test]
fn the_exit_code_of_status_depends_on_the_responses() {
    let cases = [
        (status_response(None), 0),
        (status_response(Some("gw-0 is not ready")), 4),
        (FORBIDDEN.to_owned(), 1),
        ("HTTP/1.0 200 OK\r\n\r\nhello".to_owned(), 1),
        ("SSH-2.0-OpenSSH\r\n".to_owned(), 3),
    ];
    for (response, expected) in cases {
        let (url, request) = admin(response.clone());
        let (code, out, err) = run(&["status", "--admin", &url]);
        assert_eq!(code, expected, "{response:?}: {out}{err}");
        assert_eq!(request.join().unwrap(), "GET /api/status HTTP/1.1");
    }
    assert_eq!(run(&["status", "--admin", "http://127.0.0.1:1"]).0, 3);
}

#[test]
fn status_as_json_carries_the_verdict_and_the_cluster() {
    let (url, _) = admin(status_response(Some("gw-0 is not ready")));
    let (code, out, _) = run(&["status", "--json", "--admin", &url]);
    let response: serde_json::Value = serde_json::from_str(&out).unwrap();
    assert_eq!((code, &response["healthy"]), (4, &json!(false)));
    assert_eq!(response["complaints"][0], "gw-0 is not ready");
    assert_eq!(response["problems"][0]["kind"], "not_ready");
    assert_eq!(response["cluster"]["members"][0]["slots"], 4096);
}

#[test]
fn dev_reports_each_node_that_cannot_start_and_fails() {
    let dir = tempfile::tempdir().unwrap();
    let environment = [("STARLING_SERVER__LISTN", "x")];
    let (code, out, err) = starling(&dir, &["dev", "--nodes", "2", "--port", "7400"], &environment);
    assert_eq!(code, 1, "{out}{err}");
    for node in ["node-0", "node-1"] {
        assert!(err.contains(&format!("{node} | error[C014]: unknown key \"server.listn\"")), "{err}");
        assert!(err.contains(&format!("{node} ended: exit status: 78")), "{err}");
    }
    assert!(dir.path().join("starling-data/dev/cluster.key").is_file());
}
