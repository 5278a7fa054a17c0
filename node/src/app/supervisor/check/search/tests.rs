//! Tests of the search for rules.

use std::collections::HashMap;

use http::{HeaderMap, Uri};

use super::*;
use crate::worker::recorder::traffic::Message;

/// Reads a script, with `ROOM` replaced. Each line has a tab, a verb and its data. `all` broadcasts, and `http` makes
/// requests. A tab connects at its first line, and anew after `close`.
fn traffic(script: &str, room: &str) -> Traffic {
    let mut traffic = Traffic::default();
    let mut open = HashMap::new();
    let mut request = (Party::Request(0), String::new());
    for line in script.replace("ROOM", room).lines().map(str::trim).filter(|line| !line.is_empty()) {
        let [tab, verb, data] = [0, 1, 2].map(|at| line.splitn(3, ' ').nth(at).unwrap_or_default());
        let (name, json) = data.split_once(' ').unwrap_or((data, ""));
        let at = traffic.tick();
        if verb == "request" {
            request = (Party::Request(at), name.to_owned());
        }
        let party = match tab {
            "all" => Party::Broadcast(at),
            "http" => request.0,
            _ => Party::Connection(*open.entry(tab.to_owned()).or_insert_with(|| traffic.open())),
        };
        let message = Message { party, at };
        let uri = || name.parse::<Uri>().unwrap();
        let body = |text: &str| serde_json::from_str(text).unwrap_or_default();
        match verb {
            "close" => traffic.close(open.remove(tab).unwrap()),
            "handshake" => traffic.add_head(message, &uri(), &HeaderMap::new()),
            "connect" => traffic.add_namespace(message, name),
            "auth" => traffic.add_packet(message, Kind::Auth, "", data),
            "event" => traffic.add_packet(message, Kind::Event, name, &format!("[0,{json}]")),
            "emit" => traffic.add_packet(message, Kind::Emit, name, &format!("[0,{json}]")),
            "ack" => traffic.add_packet(message, Kind::Ack, name, &format!("[{json}]")),
            "reply" => traffic.add_body(message, Kind::Reply, &request.1, &body(data)),
            "redirect" => traffic.add_redirect(message, &request.1, &uri()),
            "request" => {
                traffic.add_path(message, uri().path());
                traffic.add_head(message, &uri(), &HeaderMap::new());
                traffic.add_body(message, Kind::Request, uri().path(), &body(json));
            }
            _ => panic!("{line}"),
        }
    }
    traffic
}

/// The rules for a script. The earlier try has had another room, and has ended at the line `fails`.
fn found(script: &str, rooms: &[&str]) -> Vec<String> {
    let earlier = traffic(script.split("fails").next().unwrap(), "old1");
    assert!(has_candidates(&earlier));
    let rules = rules(&traffic(&script.replace("fails", ""), "new2"), &earlier, rooms.iter().copied());
    rules.iter().map(ToString::to_string).collect()
}

#[test]
fn a_room_that_both_tabs_name_is_found_among_constants_and_equal_moves() {
    let script = r#"
        ann auth {"version":"1.4.0"}
        ann event join {"colour":"black","board":"ROOM"}
        http request /load?board=ROOM&locale=en-GB
        bob auth {"version":"1.4.0"}
        bob event join {"colour":"black","board":"ROOM"}
        fails
        ann event draw {"board":"ROOM","tool":"brush"}
        bob event draw {"board":"ROOM","tool":"brush"}
        ann event play "queen-12"
        bob event play "queen-12""#;
    assert_eq!(found(script, &[]), ["event:*[0].board", "query:board"]);
}

#[test]
fn a_pin_and_the_id_for_a_reload_are_found_but_not_the_id_of_a_player() {
    let script = r#"
        ann emit welcome "ann-ROOM"
        ann emit made {"id":"id-ROOM","pin":"ROOM"}
        bob event enter "ROOM"
        fails
        bob emit entered "id-ROOM", "ann-ROOM"
        bob event accuse "ann-ROOM"
        bob close
        bob event return {"game":"id-ROOM"}"#;
    assert_eq!(found(script, &[]), ["event:enter[0]", "event:return[0].game", "emit:made[0].id", "emit:made[0].pin"]);
}

#[test]
fn requests_and_their_tickets_are_followed_but_not_a_sign_in() {
    let script = r#"
        http request /login
        http reply {"token":"jwt-ROOM"}
        http request /games
        http reply {"id":"id-ROOM","pin":"ROOM"}
        ann auth {"token":"jwt-ROOM"}
        ann event host "id-ROOM"
        http request /games/join {"pin":"ROOM"}
        fails
        http reply {"ticket":"ticket-7","view":"lobby"}
        http request /lobby
        bob event enter "ticket-7"
        http request /games/id-ROOM/scores"#;
    let of_clients = ["event:enter[0]", "event:host[0]", "request:/games/join[0].pin", "path:/games/:key/scores"];
    let of_application = ["reply:/games[0].id", "reply:/games[0].pin", "reply:/games/join[0].ticket"];
    assert_eq!(found(script, &["game:id-new2"]), [&of_clients[..], &of_application].concat());
}

#[test]
fn a_redirect_makes_a_key_and_a_handshake_names_it() {
    let script = "
        http request /new
        http redirect /tables/ROOM
        ann handshake /?EIO=4&table=ROOM
        bob handshake /?EIO=4&table=ROOM";
    assert_eq!(found(script, &[]), ["query:table", "path:/tables/:key", "reply:/new[0]"]);
}

#[test]
fn a_mistyped_key_does_not_hide_a_rule_and_other_uses_of_the_key_give_none() {
    let script = r#"
        ann ack make {"code":"ROOM"}
        http request /admin
        http request /ROOM
        bob event join {"code":"typo"}
        bob event join {"code":"ROOM"}
        fails
        ann event chat "ROOM"
        ann event chat "hello""#;
    assert_eq!(found(script, &[]), ["event:join[0].code", "ack:make[0].code"]);
}

#[test]
fn a_name_that_has_not_changed_counts_only_if_a_room_has_it() {
    let script = r#"
        ann event join {"version":"1.4.0","room":"test"}
        bob event join {"version":"1.4.0","room":"test"}"#;
    assert_eq!(found(script, &["chat/test"]), ["event:join[0].room"]);
    assert!(found(script, &[]).is_empty());
}

#[test]
fn there_is_no_rule_for_a_user_or_for_a_place_that_has_other_values_too() {
    let one_world = r#"
        ann auth {"user":"ann-ROOM"}
        bob auth {"user":"bob-ROOM"}
        bob close
        bob auth {"user":"bob-ROOM"}"#;
    assert!(found(one_world, &[]).is_empty());
    let one_event = r#"
        ann event message {"action":"join","data":"ROOM"}
        bob event message {"action":"join","data":"ROOM"}
        fails
        ann event message {"action":"card","data":"first"}
        bob event message {"action":"card","data":"second"}"#;
    assert!(found(one_event, &["new2"]).is_empty());
}

#[test]
fn a_namespace_for_each_room_is_a_rule_and_a_list_of_rooms_makes_no_key() {
    let namespaces = "ann connect /news\nann connect /ROOM\nbob connect /news\nbob connect /ROOM";
    assert_eq!(found(namespaces, &[]), ["namespace"]);
    let listed = r#"
        ann emit rooms [{"name":"ROOM"}]
        ann event join "ROOM"
        bob event join "ROOM""#;
    assert_eq!(found(listed, &[]), ["event:join[0]"]);
}

#[test]
fn a_key_in_a_path_is_not_printed() {
    let script = r#"
        ann event join "ROOM"
        bob event join "ROOM"
        http request /boards/ROOM/save {"board":"ROOM"}"#;
    let rules = rules(&traffic(script, "secret"), &traffic(script, "other"), [].into_iter());
    let texts = Vec::from_iter(rules.iter().map(ToString::to_string));
    assert_eq!(texts, ["event:join[0]", "request:/boards/*/save[0].board", "path:/boards/:key"]);
}
