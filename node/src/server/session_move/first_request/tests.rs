//! Tests of the encoding of a handshake, and of the rules for which sessions may move.

use std::time::Duration;

use super::*;

fn request(query: &str, headers: &[(&str, &str)]) -> Request<()> {
    let request = Request::get(format!("/socket.io/?EIO=4&transport=polling&t=a{query}"));
    headers.iter().fold(request, |request, (name, value)| request.header(*name, value.as_bytes())).body(()).unwrap()
}

fn guarded() -> Findings {
    Findings { digest: "ab".to_owned(), guarded: true, ..Findings::default() }
}

#[test]
fn a_handshake_has_a_stable_encoding_and_arrives_unchanged() {
    let ends = Ends { remote: "[::ffff:192.0.2.7]:4711".parse().unwrap(), local: "[::1]:80".parse().unwrap() };
    let remote = RemoteAddr { address: "192.0.2.7".parse().unwrap(), secure: true, ends: Some(ends) };
    let sent = request("", &[("cookie", "a=1"), ("cookie", "b=é")]);
    let session = SessionConfig {
        ping_interval: Duration::from_secs(25),
        ping_timeout: Duration::from_secs(20),
        upgrade_timeout: Duration::from_secs(10),
        max_payload: 1_000_000,
        packets_per_payload: 16,
        websocket_upgrade: true,
        polling_close_wait: Duration::from_secs(1),
    };
    let first = FirstRequest { findings: guarded(), ..FirstRequest::new(remote, &sent, &session) };
    let golden = r#"{"handshake":{"peer":"192.0.2.7","secure":true,"ends":["[::ffff:192.0.2.7]:4711","[::1]:80"],
        "target":"/socket.io/?EIO=4&transport=polling&t=a","headers":[["cookie","a=1"],["cookie","b=Ã©"]],
        "announced":{"ping_interval_ms":25000,"ping_timeout_ms":20000,"max_payload":1000000,"websocket":true},
        "findings":{"digest":"ab","guarded":true,"once":false}}}"#;
    let encoded = String::from_utf8(json(&Step::Handshake(Box::new(first)))).unwrap();
    assert_eq!(encoded, golden.split_whitespace().collect::<String>());

    let Ok(Step::Handshake(first)) = serde_json::from_str(golden) else { panic!("no handshake") };
    let (connection, rebuilt) = first.rebuild(&session).unwrap();
    assert_eq!((connection.address, connection.secure, connection.ends), (remote.address, true, Some(ends)));
    assert_eq!((rebuilt.uri(), rebuilt.headers()), (sent.uri(), sent.headers()));
    assert!(first.rebuild(&SessionConfig { ping_interval: Duration::from_secs(60), ..session }).is_none());
}

#[test]
fn a_possible_one_time_credential_prevents_a_move_only_if_the_application_checks_the_handshake() {
    for (query, headers, has_ticket) in [
        ("&b64=1&", &[("cookie", "a=1"), ("x-request-id", "7"), ("sec-ch-ua", "x")][..], false),
        ("&room=1", &[], true),
        ("&abc", &[], true),
        ("", &[("authorization", "Bearer x")], true),
        ("", &[("x-login-ticket", "x")], true),
    ] {
        let request = request(query, headers);
        assert_eq!(check_repeatable(&request, &guarded()).err(), has_ticket.then_some(RelayCause::Ticket), "{query}");
        assert_eq!(check_repeatable(&request, &Findings::default()), Ok(()));
    }
}

#[test]
fn only_a_new_cookie_keeps_a_session_from_moving() {
    for (lines, is_new) in [(&["a=1; Max-Age=60"][..], false), (&["a=1", "b=3"], true), (&["c=1; Path=/api"], true)] {
        let headers = lines.iter().map(|line| (header::SET_COOKIE, line.parse().unwrap())).collect();
        let acceptance = Acceptance { headers, findings: Some(guarded()) };
        let found = findings(&request("", &[("cookie", "a=1; b=2")]), Some(&acceptance));
        assert_eq!(found.err(), is_new.then_some(RelayCause::Cookie), "{lines:?}");
    }
}
