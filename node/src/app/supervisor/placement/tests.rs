//! Runs the rows of `table.txt`.

use super::*;

const OWN: u16 = 8080;
const OTHER: u16 = 9000;
const REASON: &str = "it has an obstacle";

/// Applies one word from a row of `table.txt` to the test's `server` or `command`.
fn apply(word: &str, server: &mut Server, command: &mut Command) {
    let port = if word.ends_with("=other") { OTHER } else { OWN };
    match word.trim_end_matches("=other") {
        "PORT" => server.port_variable = Some(port),
        "--port" => {
            command.port = Some(port);
            // The node reserves the port only if a worker is needed.
            command.held.extend(command.needs_worker.map(|_| port));
        }
        "restart" => command.held.push(port),
        "any-port" => server.ports = vec![0],
        "obstacle" => server.obstacle = Some(REASON.to_owned()),
        "further=shared" => server.further = Some(Further::Shared),
        "further=local" => server.further = Some(Further::Local),
        "can-wait" => server.can_wait = true,
        "thread" => server.is_in_thread = true,
        "beside-worker" => server.is_beside_worker = true,
        "sibling" => server.follows_sibling = true,
        "alone" => server.is_alone = true,
        "hidden" | "bundled" | "visible" => server.socket_io = serde_json::from_value(word.into()).unwrap(),
        "unsupported" | "lost" | "missing" | "unloadable" | "unknown" => {
            server.hooks = serde_json::from_value(word.into()).unwrap();
        }
        "Uvicorn" | "Gunicorn" | "Werkzeug" | "aiohttp" | "wsgiref" => server.library = Some(word.to_owned()),
        _ => panic!("the table has the unknown word {word}"),
    }
}

fn outcome(words: &str, needs_worker: Option<&'static str>) -> &'static str {
    let mut server = Server { ports: vec![OWN], ..Server::default() };
    let mut command = Command { needs_worker, is_in_cluster: needs_worker == Some("a cluster"), ..Command::default() };
    words.split_whitespace().for_each(|word| apply(word, &mut server, &mut command));
    let placement = place(&server, &command);
    if let (Placement::Stock(reason) | Placement::Refuse(reason), Some(_)) = (&placement, server.obstacle) {
        assert_eq!(reason, REASON, "{words}");
    }
    match placement {
        Placement::Worker => "worker",
        Placement::AwaitSocketIo => "wait",
        Placement::Aside => "aside",
        Placement::Test => "test",
        Placement::Stock(_) => "stock",
        Placement::Refuse(_) => "refuse",
    }
}

#[test]
fn each_server_in_the_table_gets_the_expected_placement() {
    let rows = include_str!("table.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let mut wrong = Vec::new();
    for row in rows {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        let found = [None, Some("--replay"), Some("a cluster")].map(|need| outcome(cells[0], need));
        if found != cells[1..] {
            wrong.push(format!("{row}: found {found:?}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
