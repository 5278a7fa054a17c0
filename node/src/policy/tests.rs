//! Tests of authorization: a table of decisions, and properties that hold for any set of rules.

use proptest::prelude::*;

use super::*;
use crate::config::{NodeConfig, Sources};

fn policy(text: &str) -> Policy {
    let text = format!("auth.anonymous = true\n{text}");
    let loaded = NodeConfig::load(&Sources::of_text(Some(&text)), "");
    Policy::new(&loaded.unwrap_or_else(|problems| panic!("{problems:?}")))
}

const RULES: &str = r#"
[[namespace]]
name = "/"
allow_join = "anonymous"
allow_publish = "member"
allow_history = "authenticated"
history = { size = 50 }
rooms = [
  { pattern = "news", allow_publish = "nobody" },
  { pattern = "staff:*", allow_join = "nobody" },
  { pattern = "staff:lobby", allow_join = "authenticated", history = { ttl = "1h" } },
  { pattern = "inbox:{user}", allow_join = "authenticated", allow_publish = "anonymous", history = { size = 5 } },
  { pattern = "dm:{user}:*", allow_join = "authenticated" },
  { pattern = "dm:*:{user}", allow_join = "authenticated" },
  { pattern = "user:*", allow_publish = "authenticated" },
  { pattern = "*", allow_history = "member" },
]

[[namespace]]
name = "/closed"
presence = false
class = "ephemeral"
relay = "sender_rooms"
"#;

fn who(text: &str) -> Subject<'_> {
    let (user, member) = text.strip_suffix('+').map_or((text, false), |user| (user, true));
    Subject { user: Some(user).filter(|user| *user != "-"), member, ..Subject::default() }
}

#[test]
fn the_most_specific_rule_that_sets_the_action_decides() {
    use Action::{Broadcast, History, Join, Presence, Publish};
    use Denied::{Forbidden, NotMember, Unauthorized};
    let room = Rule::Room;
    // Subject ("-" = anonymous, "+" = member), action, room, decision, rule.
    let table: [(_, _, _, _, Rule<'_>); 30] = [
        ("-", Join, "lobby", Ok(()), Rule::Namespace),
        ("-", Publish, "lobby", Err(NotMember), Rule::Namespace),
        ("-+", Publish, "lobby", Ok(()), Rule::Namespace),
        ("ada", Publish, "lobby", Err(NotMember), Rule::Namespace),
        ("ada+", Publish, "news", Err(Forbidden), room("news")),
        ("ada", Join, "news", Ok(()), Rule::Namespace),
        ("ada", History, "news", Err(NotMember), room("*")),
        ("-+", History, "news", Ok(()), room("*")),
        ("ada", Presence, "news", Err(Forbidden), Rule::Namespace),
        ("ada", Join, "staff:1", Err(Forbidden), room("staff:*")),
        ("ada", Join, "staff:lobby", Ok(()), room("staff:lobby")),
        ("-", Join, "staff:lobby", Err(Unauthorized), room("staff:lobby")),
        ("-+", Publish, "staff:1", Ok(()), Rule::Namespace),
        ("ada", Join, "inbox:ada", Ok(()), room("inbox:{user}")),
        ("bob", Join, "inbox:ada", Err(Forbidden), room("inbox:{user}")),
        ("-", Join, "inbox:ada", Err(Unauthorized), room("inbox:{user}")),
        ("bob", Publish, "inbox:ada", Err(Forbidden), room("inbox:{user}")),
        ("*", Join, "inbox:ada", Err(Forbidden), room("inbox:{user}")),
        ("ada", Join, "dm:ada:bob", Ok(()), room("dm:{user}:*")),
        ("bob", Join, "dm:ada:bob", Ok(()), room("dm:*:{user}")),
        ("eve", Join, "dm:ada:bob", Err(Forbidden), room("dm:{user}:*")),
        ("bob", Join, "user:ada", Err(Forbidden), Rule::Owner),
        ("-", Join, "user:ada", Err(Forbidden), Rule::Owner),
        ("ada", Join, "user:ada", Ok(()), Rule::Namespace),
        ("bob", Publish, "user:ada", Ok(()), room("user:*")),
        ("bob+", History, "user:ada", Err(Forbidden), Rule::Owner),
        ("ada+", History, "user:ada", Ok(()), room("*")),
        ("ada+", Broadcast, "", Err(Forbidden), Rule::Namespace),
        ("", Join, "staff:lobby", Err(Unauthorized), room("staff:lobby")),
        ("", Join, "user:", Err(Forbidden), Rule::Owner),
    ];
    let policy = policy(RULES);
    for (subject, action, room, result, rule) in table {
        let verdict = policy.explain("/", room, action, who(subject));
        assert_eq!(verdict, Verdict { result, rule }, "{subject} {action:?} {room}");
    }
}

#[test]
fn a_capability_only_adds_permissions() {
    let text = r#"[
        {"rooms": "staff:*", "allow": ["join", "history"]},
        {"rooms": "in:{user}", "allow": ["publish"]},
        {"rooms": "*", "allow": ["presence"]},
        {"rooms": "user:b*", "allow": ["publish"]}
    ]"#;
    let capabilities: Vec<Capability> = serde_json::from_str(text).unwrap();
    let policy = policy(RULES);
    let ada = Subject { capabilities: &capabilities, ..who("ada") };
    for (room, action, result, rule) in [
        ("staff:1", Action::Join, Ok(()), Rule::Token("staff:*")),
        ("staff:1", Action::Publish, Err(Denied::NotMember), Rule::Namespace),
        ("in:ada", Action::Publish, Ok(()), Rule::Token("in:{user}")),
        ("in:bob", Action::Publish, Err(Denied::NotMember), Rule::Namespace),
        // An action that is open to all needs no capability.
        ("lobby", Action::Join, Ok(()), Rule::Namespace),
        ("user:bob", Action::Publish, Ok(()), Rule::Token("user:b*")),
        // `*` does not match another user's own room.
        ("user:bob", Action::Presence, Err(Denied::Forbidden), Rule::Owner),
        ("x", Action::Broadcast, Err(Denied::Forbidden), Rule::Namespace),
    ] {
        assert_eq!(policy.explain("/", room, action, ada), Verdict { result, rule }, "{action:?} {room}");
    }
    let stars = Capability::to_join("a*");
    assert!(stars.allows("a*", false, Action::Join, None) && !stars.allows("ab", false, Action::Join, None));
}

#[test]
fn unconfigured_namespaces_are_open_only_in_development() {
    let loaded = NodeConfig::load(&Sources::of_text(None), "").unwrap();
    let open = Policy::new(&loaded);
    assert!(open.has("/") && open.has("/anything") && open.presence("/anything"));
    for action in [Action::Join, Action::Publish, Action::History, Action::Presence, Action::Broadcast] {
        assert_eq!(open.decide("/anything", "room", action, who("-")), Ok(()), "{action:?}");
        assert_eq!(
            policy(RULES).decide("/anything", "room", action, who("ada+")),
            Err(Denied::Forbidden),
            "{action:?}"
        );
        assert_eq!(policy(RULES).decide("/closed", "room", action, who("ada+")), Err(Denied::Forbidden), "{action:?}");
    }
    assert_eq!(open.decide("/", "user:ada", Action::Publish, who("bob")), Err(Denied::Forbidden));
    let closed = policy(RULES);
    assert!(closed.has("/") && !closed.has("/anything") && !closed.presence("/closed"));
    assert_eq!((closed.class("/closed"), closed.relay("/closed")), (Class::Ephemeral, Relay::SenderRooms));
    assert_eq!((closed.class("/"), closed.relay("/")), (Class::Ordered, Relay::Off));
}

#[test]
fn each_retention_key_comes_from_the_most_specific_rule() {
    let policy = policy(RULES);
    let kept = |room: &str| {
        let History { size, ttl } = policy.history("/", room);
        (size, ttl.as_secs())
    };
    assert_eq!(kept("lobby"), (50, 600));
    assert_eq!(kept("staff:lobby"), (50, 3_600));
    assert_eq!(kept("inbox:anybody"), (5, 600));
    assert_eq!(policy.history("/closed", "x").size, 1_000);
    assert_eq!(policy.longest_ttl().as_secs(), 3_600);
}

fn pattern() -> impl Strategy<Value = String> {
    proptest::collection::vec(prop_oneof![Just("a"), Just("b:"), Just("*"), Just("{user}")], 1..4)
        .prop_map(|pieces| pieces.concat())
}

fn allow() -> impl Strategy<Value = &'static str> {
    prop_oneof![Just("nobody"), Just("anonymous"), Just("authenticated"), Just("member")]
}

proptest! {
    #[test]
    fn authorization_invariants_hold_for_any_rules(
        rules in proptest::collection::btree_map(pattern(), allow(), 1..6),
        general in allow(), room in "[ab:*]{1,6}", user in "[ab:*]{1,3}", member in any::<bool>(),
    ) {
        let rooms: Vec<String> =
            rules.iter().map(|(pattern, allow)| format!("{{ pattern = \"{pattern}\", allow_publish = \"{allow}\" }}")).collect();
        let text = format!("[[namespace]]\nname = \"/\"\nallow_publish = \"{general}\"\nrooms = [{}]", rooms.join(","));
        let policy = policy(&text);
        let decide = |room: &str, who: Subject<'_>| policy.decide("/", room, Action::Publish, who);
        let anonymous = Subject { member, ..Subject::default() };
        let named = Subject { user: Some(&user), ..anonymous };
        // Signing in or being a member never removes a permission.
        if decide(&room, anonymous).is_ok() {
            prop_assert_eq!(decide(&room, named), Ok(()));
        }
        if decide(&room, Subject { member: false, ..named }).is_ok() {
            prop_assert_eq!(decide(&room, Subject { member: true, ..named }), Ok(()));
        }
        // `not_member` is returned only if membership would help, and `unauthorized` only to anonymous clients.
        match decide(&room, named) {
            Err(Denied::NotMember) => {
                prop_assert!(!member);
                prop_assert_eq!(decide(&room, Subject { member: true, ..named }), Ok(()));
            }
            denied => prop_assert_ne!(denied, Err(Denied::Unauthorized)),
        }
        // None of these patterns begins with `user:`, so none opens a user's own room to others.
        let own = format!("user:{user}");
        prop_assert_eq!(decide(&own, Subject { user: Some("somebody else"), ..anonymous }), Err(Denied::Forbidden));
        prop_assert_eq!(decide(&own, anonymous), Err(Denied::Forbidden));
    }
}

const PATTERNS: &str = r#"
namespace = [
  { name = "/tenant-*", allow_join = "anonymous", max_names = 2 },
  { name = "/tenant-*/cursors", class = "ephemeral" },
  { name = "/tenant-closed" },
]
"#;

#[test]
fn an_exact_namespace_wins_over_a_pattern_and_a_longer_pattern_over_a_shorter() {
    let policy = policy(PATTERNS);
    let may_join = |namespace| policy.decide(namespace, "lobby", Action::Join, Subject::default()).is_ok();
    assert_eq!(
        ["/tenant-1", "/tenant-closed", "/tenant-1/cursors", "/other"].map(may_join),
        [true, false, false, false]
    );
    assert_eq!(["/tenant-1", "/tenant-1/cursors"].map(|name| policy.class(name)), [Class::Ordered, Class::Ephemeral]);
    for name in ["/", "/tenant", "/tenant-\0", "/tenant-a,b", "/tenant-a#b", &format!("/tenant-{}", "a".repeat(2_000))]
    {
        assert!(!policy.has(name), "{name:?}");
    }
}

#[test]
fn a_pattern_bounds_the_namespaces_in_use_also_across_a_reload() {
    let first = policy(PATTERNS);
    assert_eq!(["/tenant-1", "/tenant-2", "/tenant-2"].map(|name| first.enter_namespace(name)), [true; 3]);
    let mut second = policy(PATTERNS);
    second.inherit(&first);
    assert!(!second.enter_namespace("/tenant-3"));
    assert!(second.enter_namespace("/tenant-closed") && second.enter_namespace("/tenant-3/cursors"));
    second.leave_namespace("/tenant-2");
    assert!(!second.enter_namespace("/tenant-3"), "one socket is left in /tenant-2");
    second.leave_namespace("/tenant-2");
    assert!(second.enter_namespace("/tenant-3"));
    assert_eq!(second.matched_namespaces(9), ["/tenant-1", "/tenant-3", "/tenant-3/cursors"]);
}
