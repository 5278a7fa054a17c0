//! One synthetic run per anomaly, so that each check is shown to fail, and fault-free runs that must pass.

use super::*;
use crate::record::{Item, Position};

const ROOM: &str = "r";
/// The messages of [`start`], in order.
const ALL: [&str; 3] = ["a.1", "b.1", "a.2"];

/// Builds a run with the publishers `a` and `b` and two sessions, one entry at a time, with increasing timestamps.
#[derive(Default)]
struct Run {
    entries: Vec<Entry>,
    history: Vec<Item>,
}

fn position(epoch: &str, offset: u64) -> Position {
    Position { epoch: epoch.to_owned(), offset }
}

fn room() -> String {
    ROOM.to_owned()
}

impl Run {
    fn record(&mut self, who: &str, what: Event) -> &mut Run {
        let t = self.entries.len() as u64;
        self.entries.push(Entry { t, who: who.to_owned(), what });
        self
    }

    fn join(&mut self, who: &str, at: Position) -> &mut Run {
        self.record(who, Event::Joined { room: room(), at, since: None, recovered: None, items: Vec::new() })
    }

    fn rejoin(&mut self, who: &str, since: Position, at: Position, recovered: bool, mids: &[(&str, u64)]) -> &mut Run {
        let items = mids.iter().map(|(mid, offset)| Item { at: position(&at.epoch, *offset), mid: (*mid).to_owned() });
        let items = items.collect();
        self.record(who, Event::Joined { room: room(), at, since: Some(since), recovered: Some(recovered), items })
    }

    fn publish(&mut self, mid: &str) -> &mut Run {
        self.record("p", Event::Publish { room: room(), mid: mid.to_owned() })
    }

    /// Records a message as published, acked and stored in the history.
    fn ack(&mut self, mid: &str, at: Position) -> &mut Run {
        self.store(mid, at.clone());
        self.publish(mid).record("p", Event::Acked { room: room(), mid: mid.to_owned(), at })
    }

    fn store(&mut self, mid: &str, at: Position) -> &mut Run {
        self.history.push(Item { at, mid: mid.to_owned() });
        self
    }

    fn forget(&mut self, mid: &str) -> &mut Run {
        self.history.retain(|item| item.mid != mid);
        self
    }

    fn receive(&mut self, who: &str, mids: &[&str]) -> &mut Run {
        for mid in mids {
            self.record(who, Event::Received { room: room(), mid: (*mid).to_owned() });
        }
        self
    }

    fn disconnect(&mut self, who: &str) -> &mut Run {
        self.record(who, Event::Disconnected { why: "it broke".to_owned() })
    }

    fn gap(&mut self, who: &str, at: Position) -> &mut Run {
        self.record(who, Event::Gap { room: room(), at })
    }

    /// Adds the final history, with the room at position `at`, and checks the run.
    fn verdict(&mut self, at: Position, expected: &Expectations) -> Verdict {
        let items = self.history.clone();
        self.record("auditor", Event::History { room: room(), at, items });
        check(&self.entries, expected)
    }

    /// The anomalies of the run if no fault is expected.
    fn anomalies(&mut self, at: Position) -> Vec<Anomaly> {
        let verdict = self.verdict(at, &Expectations::default());
        let mut found: Vec<Anomaly> = verdict.findings.iter().map(|finding| finding.anomaly).collect();
        found.dedup();
        found
    }
}

/// A run in which two sessions join first, and a.1, b.1 and a.2 are acked at the offsets 10, 14 and 15.
fn start() -> Run {
    let mut run = Run::default();
    run.join("s", position("e", 7)).join("t", position("e", 7));
    run.ack("a.1", position("e", 10)).ack("b.1", position("e", 14)).ack("a.2", position("e", 15));
    run
}

/// The run of [`start`], after both sessions have received every message.
fn delivered() -> Run {
    let mut run = start();
    run.receive("s", &ALL).receive("t", &ALL);
    run
}

#[test]
fn a_run_without_a_fault_is_clean_though_offsets_have_holes() {
    let mut run = delivered();
    let verdict = run.verdict(position("e", 15), &Expectations::default());
    assert_eq!(verdict.findings, []);
    let counts = Counts { published: 3, acked: 3, deliveries: 6, ..Counts::default() };
    assert_eq!(verdict.counts, counts);
}

#[test]
fn a_session_that_rejoins_and_gets_the_missed_messages_is_clean() {
    let mut run = start();
    run.receive("s", &["a.1"]).disconnect("s").receive("t", &ALL);
    run.rejoin("s", position("e", 7), position("e", 15), true, &[("a.1", 10), ("b.1", 14), ("a.2", 15)]);
    run.ack("b.2", position("e", 16)).receive("s", &["b.2"]).receive("t", &["b.2"]);
    assert_eq!(run.anomalies(position("e", 16)), []);
}

#[test]
fn a_rejoin_may_repeat_live_messages_after_the_cursor() {
    let mut run = delivered();
    run.disconnect("t");
    run.rejoin("t", position("e", 7), position("e", 14), true, &[("a.1", 10), ("b.1", 14)]).receive("t", &["a.2"]);
    assert_eq!(run.anomalies(position("e", 15)), []);
    run.receive("t", &["a.2"]);
    assert_eq!(run.anomalies(position("e", 15)), [Anomaly::Duplicate]);
}

#[test]
fn a_client_that_leaves_must_have_all_earlier_messages() {
    let mut run = start();
    run.receive("s", &ALL).receive("t", &["a.1", "b.1"]).record("t", Event::Left);
    assert_eq!(run.anomalies(position("e", 15)), []);
    let mut run = start();
    run.receive("s", &ALL).receive("t", &["b.1"]).record("t", Event::Left);
    assert_eq!(run.anomalies(position("e", 15)), [Anomaly::Gap]);
}

#[test]
fn a_recovered_session_must_get_the_rest_once_and_in_order() {
    let back = |missed: &[&str]| {
        let mut run = start();
        run.receive("s", &ALL).receive("t", &["a.1"]).disconnect("t");
        run.record("t", Event::Retrying).record("t", Event::Returned { recovered: true }).receive("t", missed);
        run.anomalies(position("e", 15))
    };
    assert_eq!(back(&["b.1", "a.2"]), []);
    assert_eq!(back(&ALL), [Anomaly::Duplicate]);
    assert_eq!(back(&["a.2", "b.1"]), [Anomaly::Reordered]);
    assert_eq!(back(&["a.2"]), [Anomaly::Gap]);
    assert_eq!(back(&[]), [Anomaly::Lost]);
}

#[test]
fn a_session_that_is_not_recovered_is_reported() {
    let mut run = delivered();
    run.disconnect("t").record("t", Event::Returned { recovered: false }).join("t", position("e", 15));
    assert_eq!(run.anomalies(position("e", 15)), [Anomaly::Unproved]);
}

#[test]
fn a_retried_publish_with_the_original_position_is_clean() {
    let mut run = delivered();
    run.publish("a.2").record("p", Event::Acked { room: room(), mid: "a.2".to_owned(), at: position("e", 15) });
    let verdict = run.verdict(position("e", 15), &Expectations::default());
    assert_eq!((verdict.findings, verdict.counts.resent), (Vec::new(), 1));
}

#[test]
fn an_acked_message_missing_from_history_is_a_loss_and_an_epoch_anomaly() {
    let mut run = delivered();
    run.forget("b.1");
    assert_eq!(run.anomalies(position("e", 15)), [Anomaly::Lost, Anomaly::Epoch]);
}

#[test]
fn an_acked_message_of_an_earlier_round_must_still_be_there() {
    let mut run = delivered();
    let earlier = HashSet::from([(room(), "z.1".to_owned())]);
    let verdict = run.verdict(position("e", 15), &Expectations { earlier, ..Expectations::default() });
    assert_eq!((verdict.count(Anomaly::Lost), verdict.findings.len()), (1, 1));
}

#[test]
fn a_session_must_get_every_message_in_the_order_of_the_room() {
    for (received, anomaly) in [
        (&["a.1", "b.1"][..], Anomaly::Lost),
        (&["a.1", "a.2"][..], Anomaly::Gap),
        (&["b.1", "a.1", "a.2"][..], Anomaly::Reordered),
    ] {
        let found = start().receive("s", &ALL).receive("t", received).anomalies(position("e", 15));
        assert_eq!(found, [anomaly], "{received:?}");
    }
}

#[test]
fn recovered_without_what_was_missed_is_a_gap() {
    let mut run = start();
    run.receive("s", &ALL).receive("t", &["a.1"]).disconnect("t");
    run.rejoin("t", position("e", 7), position("e", 16), true, &[("a.1", 10), ("a.2", 15)]);
    assert_eq!(run.anomalies(position("e", 16)), [Anomaly::Gap]);
}

#[test]
fn recovery_across_epochs_is_an_epoch_anomaly() {
    let mut run = delivered();
    run.disconnect("t");
    run.rejoin("t", position("d", 7), position("e", 15), true, &[]);
    assert_eq!(run.anomalies(position("e", 15)), [Anomaly::Epoch]);
}

#[test]
fn messages_within_a_notified_gap_are_not_required() {
    let mut run = start();
    run.receive("s", &ALL).receive("t", &["a.1"]).gap("t", position("f", 20)).gap("t", position("e", 20));
    run.ack("a.3", position("e", 21)).receive("s", &["a.3"]).receive("t", &["a.3"]);
    let split = BTreeSet::from([room()]);
    let expected = Expectations { split, minority: BTreeSet::from(["t".to_owned()]), ..Expectations::default() };
    let verdict = run.verdict(position("e", 21), &expected);
    assert_eq!((verdict.findings, verdict.counts.gap_notices), (Vec::new(), 2));
}

#[test]
fn an_unexpectedly_changed_or_unchanged_epoch_is_reported() {
    assert_eq!(delivered().anomalies(position("f", 20)), [Anomaly::Epoch]);
    let expected = Expectations { split: BTreeSet::from([room()]), ..Expectations::default() };
    let verdict = delivered().verdict(position("e", 15), &expected);
    assert_eq!(verdict.count(Anomaly::Epoch), 1, "both sides wrote, but no second epoch was seen");
}

#[test]
fn a_position_that_decreases_within_an_epoch_is_an_epoch_anomaly() {
    let mut run = delivered();
    run.join("s", position("e", 30));
    assert_eq!(run.anomalies(position("e", 15)), [Anomaly::Epoch]);
}

#[test]
fn a_message_that_comes_again_is_a_duplicate_live_or_after_a_history() {
    let mut run = start();
    run.receive("s", &["a.1", "b.1", "a.2", "b.1"]).receive("t", &["a.1"]).disconnect("t");
    run.rejoin("t", position("e", 7), position("e", 15), true, &[("b.1", 14), ("a.2", 15)]).receive("t", &["a.2"]);
    let verdict = run.verdict(position("e", 15), &Expectations::default());
    assert_eq!((verdict.count(Anomaly::Duplicate), verdict.findings.len()), (2, 2));
}

#[test]
fn a_message_that_a_history_has_twice_is_a_duplicate() {
    assert_eq!(delivered().store("b.1", position("f", 18)).anomalies(position("e", 15)), [Anomaly::Duplicate]);
}

#[test]
fn the_order_of_merged_messages_is_that_of_the_session_s_epoch() {
    // The majority committed c.1 first. The minority acked its retry after d.1, which the merge then appended.
    let reordered = |received: &[&str]| {
        let mut run = Run::default();
        run.join("s", position("e", 7));
        run.ack("d.1", position("minority", 1)).ack("c.1", position("minority", 2)).forget("c.1").forget("d.1");
        run.store("c.1", position("e", 8)).store("d.1", position("e", 9)).receive("s", received);
        run.anomalies(position("e", 9)).contains(&Anomaly::Reordered)
    };
    assert!(!reordered(&["c.1", "d.1"]));
    assert!(reordered(&["d.1", "c.1"]));
}

#[test]
fn messages_against_the_order_of_their_publisher_are_reordered() {
    let mut run = Run::default();
    run.join("s", position("e", 7))
        .ack("a.2", position("e", 10))
        .ack("a.1", position("e", 14))
        .receive("s", &["a.2", "a.1"]);
    assert_eq!(run.anomalies(position("e", 15)), [Anomaly::Reordered]);
}

#[test]
fn a_message_from_nowhere_a_damaged_one_and_a_refused_one_are_phantoms() {
    let mut run = start();
    run.receive("s", &["a.1", "b.1", "a.2", "x.1"]).receive("t", &["a.1", "b.1", "a.2", "?a.3"]);
    run.store("y.1", position("e", 16)).publish("b.2");
    run.record("p", Event::Refused { room: room(), mid: "b.2".to_owned(), code: "overloaded".to_owned() });
    run.receive("s", &["b.2"]);
    let verdict = run.verdict(position("e", 16), &Expectations::default());
    assert_eq!(verdict.count(Anomaly::Phantom), 4, "{:?}", verdict.findings);
}

#[test]
fn two_messages_at_one_position_are_a_divergence() {
    let mut run = start();
    run.ack("b.2", position("e", 15)).receive("s", &ALL).receive("t", &ALL);
    assert_eq!(run.verdict(position("e", 15), &Expectations::default()).count(Anomaly::Divergence), 2);
}

#[test]
fn a_message_at_a_session_that_is_not_in_the_room_is_foreign() {
    let mut run = delivered();
    run.receive("u", &["a.1"]);
    assert_eq!(run.anomalies(position("e", 15)), [Anomaly::Foreign]);
}

#[test]
fn a_retry_acked_at_another_position_is_reported() {
    let mut run = delivered();
    run.publish("a.2").record("p", Event::Acked { room: room(), mid: "a.2".to_owned(), at: position("f", 3) });
    assert_eq!(run.anomalies(position("e", 15)), [Anomaly::Resolution]);
}

#[test]
fn unfinished_operations_are_stuck() {
    let mut run = delivered();
    run.disconnect("t").publish("b.2");
    run.publish("c.1")
        .record("p", Event::Refused { room: room(), mid: "c.1".to_owned(), code: "forbidden".to_owned() });
    run.record("test", Event::Mark { what: "healed".to_owned() });
    let verdict = run.verdict(position("e", 15), &Expectations::default());
    assert_eq!((verdict.count(Anomaly::Stuck), verdict.findings.len()), (4, 4), "{:?}", verdict.findings);
}

#[test]
fn nodes_with_different_histories_diverge() {
    let mut run = delivered();
    let items = run.history[..2].to_vec();
    run.record("another auditor", Event::History { room: room(), at: position("e", 14), items });
    assert_eq!(run.verdict(position("e", 15), &Expectations::default()).count(Anomaly::Divergence), 1);
}

#[test]
fn an_unexpected_gap_notice_is_reported() {
    let mut run = delivered();
    run.gap("s", position("e", 15)).disconnect("t");
    run.rejoin("t", position("e", 7), position("e", 15), false, &[("a.1", 10), ("b.1", 14), ("a.2", 15)]);
    let verdict = run.verdict(position("e", 15), &Expectations::default());
    assert_eq!((verdict.count(Anomaly::Unproved), verdict.findings.len()), (2, 2), "{:?}", verdict.findings);
    let apart = BTreeSet::from(["s".to_owned(), "t".to_owned()]);
    assert_eq!(check(&run.entries, &Expectations { minority: apart, ..Expectations::default() }).findings, []);
}
