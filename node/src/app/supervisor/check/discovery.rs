//! The search for routing rules, after the page has failed on several processes.
//!
//! The failed try ends at the second tab's attempt to join. So the operator tries again, with both tabs in one process.

use super::{
    Check,
    answers::{Answers, print_line},
    search,
};
use crate::{
    app::supervisor::lost_rooms,
    config::route_by::RouteBy,
    worker::{recorder::traffic::Traffic, rooms::unescape},
};

const INTRODUCTION: &str = "The rooms may live in one process's memory. To find the rules that keep each in its \
                            process, new pages now all reach the same one.";
const QUESTION: &str = "Open the page anew in both tabs, and meet in a new room with another name. Act in each tab, \
                        and then reload one. Does it all work now?";
const NOT_OPENED: &str = "That shows nothing yet: both tabs must load the page anew.";

impl Check<'_> {
    /// Returns no rules if the search finds none, or the input ends.
    pub(super) async fn discover_rules(&self, answers: &mut Answers) -> Vec<RouteBy> {
        let earlier = self.recorder.take_traffic();
        if !search::has_candidates(&earlier) {
            return Vec::new();
        }
        self.recorder.use_one_worker();
        print_line(INTRODUCTION);
        while answers.ask(QUESTION).await == Some(true) {
            if self.recorder.read(|traffic, _| traffic.connections()) < 2 {
                print_line(NOT_OPENED);
                continue;
            }
            let rules = self.find_rules(&earlier).await;
            if rules.is_empty() {
                print_line("No value that a rule can read names the room in both tabs.");
            }
            return rules;
        }
        Vec::new()
    }

    /// The rules for the traffic so far, while the tabs are in their room.
    pub(super) async fn find_rules(&self, earlier: &Traffic) -> Vec<RouteBy> {
        let memberships = lost_rooms::count(self.node).await.unwrap_or_default();
        let shared = memberships.rooms().filter(|(_, occupancy)| occupancy.members() > 1);
        let traffic = self.recorder.take_traffic();
        if traffic.is_full() {
            print_line(
                "note: the tabs have sent too many values, so the search for rules has read only the first ones",
            );
        }
        search::rules(&traffic, earlier, shared.map(|(room, _)| unescape(room.room())))
    }
}
