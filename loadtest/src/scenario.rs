//! What to do to a server, as people write it: the same words in a scenario file, in the presets and on the command line.
//!
//! Invariants: a preset is a file like any other, kept in the program; what the command line says wins over the file, word
//! by word; a word that is not known is an error with its place.

mod words;

use std::path::Path;
use std::time::Duration;

use serde::Deserialize;

use self::words::{choice, duration, written};
use crate::client::Dialect;
use crate::expect::Expectation;
use crate::habits::{Mix, Reconnect, Slow, Storm};
use crate::plan::Plan;

pub(crate) use self::words::{Auth, Steps};

/// The presets, by name.
pub(crate) const PRESETS: [(&str, &str); 12] = [
    ("baseline", include_str!("../scenarios/baseline.toml")),
    ("broadcast", include_str!("../scenarios/broadcast.toml")),
    ("rooms", include_str!("../scenarios/rooms.toml")),
    ("chat", include_str!("../scenarios/chat.toml")),
    ("idle", include_str!("../scenarios/idle.toml")),
    ("presence", include_str!("../scenarios/presence.toml")),
    ("churn", include_str!("../scenarios/churn.toml")),
    ("storm", include_str!("../scenarios/storm.toml")),
    ("slow", include_str!("../scenarios/slow.toml")),
    ("history", include_str!("../scenarios/history.toml")),
    ("polling", include_str!("../scenarios/polling.toml")),
    ("mixed", include_str!("../scenarios/mixed.toml")),
];

/// A load. What is not said has the default that the command line's help names.
#[derive(Clone, Debug, Default, PartialEq, clap::Args, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Load {
    /// What the scenario is for, in a sentence.
    #[arg(skip)]
    pub(crate) about: Option<String>,
    /// Members in all [1000]; several numbers are measured one after the other until one fails: "1000,2000,4000".
    #[arg(long, value_name = "N")]
    #[serde(deserialize_with = "written")]
    pub(crate) members: Option<Steps>,
    /// How long to publish at each number of members [30s].
    #[arg(long, value_name = "TIME", value_parser = crate::input::duration)]
    #[serde(deserialize_with = "duration")]
    pub(crate) duration: Option<Duration>,
    /// Ramps and holds instead of members and duration: "0..3000@20s, hold 60s, 3000..0@5s".
    #[arg(long, conflicts_with_all = ["members", "duration"])]
    #[serde(deserialize_with = "written")]
    pub(crate) plan: Option<Plan>,
    /// New connections per second, where the plan does not say [1000].
    #[arg(long, value_name = "N")]
    pub(crate) arrivals: Option<u32>,
    /// Connections that publish; they are no members [one per room].
    #[arg(long, value_name = "P")]
    pub(crate) publishers: Option<u16>,
    /// Messages per second over all publishers [10]; 0 only holds connections.
    #[arg(long, value_name = "R")]
    pub(crate) rate: Option<f64>,
    /// Closed loop instead of a rate: this many messages per publisher on the way to the slowest member.
    #[arg(long, value_name = "K", conflicts_with = "rate")]
    pub(crate) outstanding: Option<u32>,
    /// Bytes of every payload [128]; at least the 38 that identify it.
    #[arg(long, value_name = "B")]
    pub(crate) payload: Option<usize>,
    /// Payloads are bytes and no text: an attachment of each message.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    pub(crate) binary: Option<bool>,
    /// Clients have the msgpack parser, and not that for JSON.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    pub(crate) msgpack: Option<bool>,
    /// Name of the room [loadtest]; a number follows when there are several.
    #[arg(long)]
    pub(crate) room: Option<String>,
    /// Number of rooms [1]; publishers are dealt out evenly.
    #[arg(long, value_name = "N")]
    pub(crate) rooms: Option<u32>,
    /// How unlike the rooms are [0: all alike]; with 1 the n-th largest has 1/n of the members of the largest (Zipf).
    #[arg(long, value_name = "S")]
    pub(crate) zipf: Option<f64>,
    /// Namespace [/].
    #[arg(long, value_name = "NSP")]
    pub(crate) namespace: Option<String>,
    /// What every client says of itself when it connects: a JSON object such as {"recovery":true}.
    #[arg(long, value_name = "JSON")]
    #[serde(deserialize_with = "written")]
    pub(crate) auth: Option<Auth>,
    /// `room` for Starling, `volatile` for its messages without order and history, `unacked` for publishes that ask for no answer,
    /// `emit:JOIN,PUBLISH` for application events of any Socket.IO server, `nats` for subjects of a nats server [room].
    #[arg(long)]
    #[serde(deserialize_with = "written")]
    pub(crate) dialect: Option<Dialect>,
    /// How packets travel [websocket]: websocket, upgrade (from polling), polling, or "websocket:95,upgrade:4,polling:1".
    #[arg(long, value_name = "MIX")]
    #[serde(deserialize_with = "written")]
    pub(crate) transport: Option<Mix>,
    /// History items every member asks for when it joins [0].
    #[arg(long, value_name = "N")]
    pub(crate) history: Option<u32>,
    /// Members are listed, and told who comes and goes.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    pub(crate) presence: Option<bool>,
    /// Members that read too slowly, and how many bytes a second: "5%@1KiB". They are counted apart.
    #[arg(long, value_name = "SHARE@BYTES")]
    #[serde(deserialize_with = "written")]
    pub(crate) slow: Option<Slow>,
    /// How long a member stays on average; for each that goes another one comes at once.
    #[arg(long, value_name = "TIME", value_parser = crate::input::duration)]
    #[serde(deserialize_with = "duration")]
    pub(crate) churn: Option<Duration>,
    /// Connections that break at once, and when in a measurement: "50%@5s".
    #[arg(long, value_name = "SHARE@TIME")]
    #[serde(deserialize_with = "written")]
    pub(crate) storm: Option<Storm>,
    /// How clients come back whose connection broke [official].
    #[arg(long, value_enum, ignore_case = true)]
    #[serde(deserialize_with = "choice")]
    pub(crate) reconnect: Option<Reconnect>,
    /// A figure that must hold, such as "deliver.p99<50ms" or "lost==0"; repeatable.
    #[arg(long, value_name = "EXPR")]
    pub(crate) expect: Vec<Expectation>,
}

/// Why there is no such scenario.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ScenarioError {
    /// Neither a preset nor a file.
    #[error("`{name}` is neither a preset ({presets}) nor a file that can be read: {error}", presets = names())]
    Missing {
        /// As it was written.
        name: String,
        /// What the system said.
        error: std::io::Error,
    },
    /// A file that says something else.
    #[error("{name}: {error}")]
    Unreadable {
        /// The file.
        name: String,
        /// Where and why.
        error: toml::de::Error,
    },
}

impl Load {
    /// The scenario of this name, or in this file.
    ///
    /// # Errors
    /// There is none, or it cannot be understood.
    pub(crate) fn of(name: &str) -> Result<Load, ScenarioError> {
        let text = match PRESETS.iter().find(|(preset, _)| *preset == name) {
            Some((_, text)) => (*text).to_owned(),
            None => crate::input::read_text(Path::new(name))
                .map_err(|error| ScenarioError::Missing { name: name.to_owned(), error })?,
        };
        toml::from_str(&text).map_err(|error| ScenarioError::Unreadable { name: name.to_owned(), error })
    }

    /// What this says, and what `base` says where this is silent.
    pub(crate) fn over(self, base: Load) -> Load {
        // Two ways to say one thing: whichever this uses silences the other one.
        let (planned, paced) = (self.plan.is_some(), self.rate.is_some() || self.outstanding.is_some());
        let asked: Vec<_> = self.expect.iter().map(|it| it.figure).collect();
        let kept = base.expect.into_iter().filter(|it| !asked.contains(&it.figure));
        Load {
            about: self.about.or(base.about),
            members: self.members.or(base.members.filter(|_| !planned)),
            duration: self.duration.or(base.duration.filter(|_| !planned)),
            plan: self.plan.or(base.plan),
            arrivals: self.arrivals.or(base.arrivals),
            publishers: self.publishers.or(base.publishers),
            rate: self.rate.or(base.rate.filter(|_| !paced)),
            outstanding: self.outstanding.or(base.outstanding.filter(|_| !paced)),
            payload: self.payload.or(base.payload),
            binary: self.binary.or(base.binary),
            msgpack: self.msgpack.or(base.msgpack),
            room: self.room.or(base.room),
            rooms: self.rooms.or(base.rooms),
            zipf: self.zipf.or(base.zipf),
            namespace: self.namespace.or(base.namespace),
            auth: self.auth.or(base.auth),
            dialect: self.dialect.or(base.dialect),
            transport: self.transport.or(base.transport),
            history: self.history.or(base.history),
            presence: self.presence.or(base.presence),
            slow: self.slow.or(base.slow),
            churn: self.churn.or(base.churn),
            storm: self.storm.or(base.storm),
            reconnect: self.reconnect.or(base.reconnect),
            expect: kept.chain(self.expect).collect(),
        }
    }
}

/// The presets' names, for people.
pub(crate) fn names() -> String {
    PRESETS.map(|(name, _)| name).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_preset_can_be_read_and_says_what_it_is_for() {
        for (name, _) in PRESETS {
            let load = Load::of(name).unwrap();
            assert!(load.about.is_some_and(|about| about.len() > 20), "{name}");
        }
    }

    #[test]
    fn a_file_has_the_words_of_the_command_line() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("mine.toml");
        let text = "members = 500\nduration = \"5s\"\nslow = \"1%@2KiB\"\nexpect = [\"lost==0\"]\npresence = true\n";
        std::fs::write(&file, text).unwrap();
        let load = Load::of(file.to_str().unwrap()).unwrap();
        assert_eq!(load.members.unwrap().to_string(), "500");
        assert_eq!((load.duration, load.presence), (Some(Duration::from_secs(5)), Some(true)));
        assert_eq!(load.expect.len(), 1);
    }

    #[test]
    fn a_word_that_is_not_known_is_an_error_with_its_place() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("bad.toml");
        for (text, complaint) in [
            ("members = 5\nmembrs = 5\n", "membrs"),
            ("churn = \"soon\"\n", "soon"),
            ("members = 5\nexpect = [\"found==0\"]\n", "line 2"),
        ] {
            std::fs::write(&file, text).unwrap();
            let error = Load::of(file.to_str().unwrap()).unwrap_err().to_string();
            assert!(error.contains(complaint) && error.contains("line"), "{error}");
        }
        assert!(Load::of("brodcast").unwrap_err().to_string().contains("broadcast"));
    }

    #[test]
    fn what_the_command_line_says_wins_and_silences_the_other_way_to_say_it() {
        let base: Load =
            toml::from_str("members = 5\nrate = 3\nrooms = 7\nexpect = [\"lost<9\", \"refused==0\"]").unwrap();
        let said: Load =
            toml::from_str("plan = \"0..9@1s, hold 1s\"\noutstanding = 4\nexpect = [\"lost==0\"]").unwrap();
        let load = said.over(base);
        assert_eq!((load.members, load.rate, load.outstanding, load.rooms), (None, None, Some(4), Some(7)));
        assert_eq!(load.expect.iter().map(ToString::to_string).collect::<Vec<_>>(), ["refused==0", "lost==0"]);
    }
}
