//! Tests of the rules' syntax.

use super::*;

#[test]
fn each_rule_is_written_as_it_is_read() {
    for (written, canonical) in [
        ("event:player:join[0]", "event:player:join[0]"),
        (" Event : join room [ 1 ].game.id", "event:join room[1].game.id"),
        ("event:[Game] join[0].ids[2]", "event:[Game] join[0].ids[2]"),
        ("EMIT:*[0].gameId", "emit:*[0].gameId"),
        ("ack:create[1].pin", "ack:create[1].pin"),
        ("reply:/api/games/[0].id", "reply:/api/games[0].id"),
        ("reply:/[0]", "reply:/[0]"),
        ("Request:/join[0].pin", "request:/join[0].pin"),
        ("auth:user.room", "auth:user.room"),
        ("path:/teams/:team/boards/:key", "path:/teams/:team/boards/:key"),
        ("Namespace", "namespace"),
    ] {
        let rule: RouteBy = written.parse().unwrap();
        assert_eq!(rule.to_string(), canonical);
        assert_eq!(canonical.parse(), Ok(rule));
    }
}

#[test]
fn a_mistyped_rule_is_refused_with_its_form() {
    for (written, form) in [
        ("event:join", "event:NAME[0].FIELD"),
        ("event:join.game", "event:NAME[0].FIELD"),
        ("event:join[0]game", "event:NAME[0].FIELD"),
        ("event:join[0].", "event:NAME[0].FIELD"),
        ("event:[0]", "event:NAME[0].FIELD"),
        ("events:join[0]", "event:NAME[0].FIELD"),
        ("emit:made[-1]", "emit:NAME[0].FIELD"),
        ("reply:create[0]", "reply:/PATH[0].FIELD"),
        ("reply:/create[1]", "reply:/PATH[0].FIELD"),
        ("path:/games", "path:/games/:key"),
        ("path:/games/{id}", "path:/games/:key"),
        ("path:/:team/:board", "path:/games/:key"),
        ("qeury:game", "query:NAME"),
        ("auth:", "auth:NAME"),
        ("game", "query:NAME"),
    ] {
        let problem = written.parse::<RouteBy>().unwrap_err();
        assert!(problem.starts_with(&format!("needs {form:?}")), "{problem}");
    }
}

#[test]
fn a_path_may_go_on_after_a_pattern_with_a_fixed_segment() {
    for (pattern, path, expected) in [
        ("/tables/:key", "/tables/a7", Some("a7")),
        ("/tables/:id", "/Tables/a7/moves/", Some("a7")),
        ("/*/tables/:key", "/en/tables/a7", Some("a7")),
        ("/tables/:key", "/tables/", None),
        ("/tables/:key", "/chairs/a7", None),
        ("/:key", "/a7", Some("a7")),
        ("/:key", "/assets/app.js", None),
    ] {
        assert_eq!(PathPattern::with_key(pattern).unwrap().key(path), expected, "{pattern} {path}");
    }
}
