//! Scenarios: the load to generate. Scenario files, presets and the command line share the same keys.
//!
//! A preset is an ordinary scenario file embedded in the binary. The command line overrides the file key by key. An
//! unknown key is an error that names its line.

pub(crate) mod behavior;
pub(crate) mod expect;
pub(crate) mod journey;
pub(crate) mod plan;
pub(crate) mod rooms;
mod values;

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;

use self::behavior::{Content, Reconnect, Slow, Storm, TransportMix};
use self::expect::Expectation;
use self::plan::Plan;
use self::values::{choice, duration, written};
use crate::client::{Compression, Dialect};

pub(crate) use self::values::{Auth, Steps};

/// The default of `--settle`.
pub(crate) const SETTLE: Duration = Duration::from_secs(30);

/// The presets, by name.
pub(crate) const PRESETS: [(&str, &str); 12] = [
    ("baseline", include_str!("../../scenarios/baseline.toml")),
    ("broadcast", include_str!("../../scenarios/broadcast.toml")),
    ("rooms", include_str!("../../scenarios/rooms.toml")),
    ("chat", include_str!("../../scenarios/chat.toml")),
    ("idle", include_str!("../../scenarios/idle.toml")),
    ("presence", include_str!("../../scenarios/presence.toml")),
    ("churn", include_str!("../../scenarios/churn.toml")),
    ("storm", include_str!("../../scenarios/storm.toml")),
    ("slow", include_str!("../../scenarios/slow.toml")),
    ("history", include_str!("../../scenarios/history.toml")),
    ("polling", include_str!("../../scenarios/polling.toml")),
    ("mixed", include_str!("../../scenarios/mixed.toml")),
];

/// The parameters of a scenario. An unset field has the default that `--help` shows in brackets.
#[derive(Clone, Debug, Default, PartialEq, clap::Args, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Load {
    /// What the scenario is for, in a sentence.
    #[arg(skip)]
    pub(crate) about: Option<String>,
    /// The steps of each user. They are compiled from `text`, where they have line numbers.
    #[arg(skip)]
    pub(crate) journey: Option<toml::Value>,
    /// The text of the scenario file.
    #[arg(skip)]
    #[serde(skip)]
    pub(crate) text: String,
    /// CSV file with a row for each user of a journey. Its columns become variables.
    #[arg(long, value_name = "FILE")]
    pub(crate) users: Option<PathBuf>,
    /// Number of users of a journey that meet, share values and receive each other's probes [1].
    #[arg(long, value_name = "N")]
    #[serde(deserialize_with = "written")]
    pub(crate) group: Option<u32>,
    /// Total number of members, or of a journey's users [1000].
    /// A list such as "1000,2000,4000" is measured step by step until one fails.
    #[arg(long, value_name = "N")]
    #[serde(deserialize_with = "written")]
    pub(crate) members: Option<Steps>,
    /// How long to publish at each number of members [30s].
    #[arg(long, value_name = "TIME", value_parser = crate::util::input::duration)]
    #[serde(deserialize_with = "duration")]
    pub(crate) duration: Option<Duration>,
    /// Ramps and holds instead of members and duration: "0..3000@20s, hold 60s, 3000..0@5s".
    #[arg(long, conflicts_with_all = ["members", "duration"])]
    #[serde(deserialize_with = "written")]
    pub(crate) plan: Option<Plan>,
    /// New connections per second, unless --plan is given [1000].
    #[arg(long, value_name = "N")]
    pub(crate) arrivals: Option<u32>,
    /// Number of publishing connections [one per room].
    #[arg(long, value_name = "P")]
    pub(crate) publishers: Option<u16>,
    /// Publishers join their rooms. Without this, they join once Starling refuses a message as `not_member`.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    #[serde(rename = "publishers-join", alias = "publishers_join")]
    pub(crate) publishers_join: Option<bool>,
    /// Messages per second over all publishers [10]; 0 only holds connections.
    #[arg(long, value_name = "R")]
    pub(crate) rate: Option<f64>,
    /// Use a closed loop instead of a rate: each publisher keeps this many messages in flight to the slowest member.
    #[arg(long, value_name = "K", conflicts_with = "rate")]
    pub(crate) outstanding: Option<u32>,
    /// Payload size in bytes [128]; at least 38, the size of the message header.
    #[arg(long, value_name = "B")]
    pub(crate) payload: Option<usize>,
    /// What payloads hold [padding].
    #[arg(long, value_enum, ignore_case = true)]
    #[serde(deserialize_with = "choice")]
    pub(crate) content: Option<Content>,
    /// Offer permessage-deflate for WebSocket and gzip for polling [off]: `on` as a browser does, or
    /// `no-context-takeover` to have each message compressed independently. Payloads then default to --content json.
    #[arg(long, num_args = 0..=1, default_missing_value = "on", value_name = "MODE")]
    #[serde(deserialize_with = "written")]
    pub(crate) compression: Option<Compression>,
    /// Send payloads as binary attachments instead of text.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    pub(crate) binary: Option<bool>,
    /// Use the msgpack parser instead of the JSON parser.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    pub(crate) msgpack: Option<bool>,
    /// Name of the room [loadtest]; a number follows when there are several.
    #[arg(long)]
    pub(crate) room: Option<String>,
    /// Number of rooms [1]; publishers are spread evenly over them.
    #[arg(long, value_name = "N")]
    pub(crate) rooms: Option<u32>,
    /// Zipf exponent of the room sizes [0: equal sizes]; with 1, the n-th largest room is 1/n the size of the largest.
    #[arg(long, value_name = "S")]
    pub(crate) zipf: Option<f64>,
    /// The server's `path` option [/socket.io/]. It may also be part of the target URL.
    #[arg(long)]
    pub(crate) path: Option<String>,
    /// Namespace [/].
    #[arg(long, value_name = "NSP")]
    pub(crate) namespace: Option<String>,
    /// The auth payload that every client sends when it connects: a JSON object such as {"recovery":true}.
    #[arg(long, value_name = "JSON")]
    #[serde(deserialize_with = "written")]
    pub(crate) auth: Option<Auth>,
    /// How to join and publish [room]: `room` for Starling, `volatile` for Starling's volatile messages, `unacked` for
    /// Starling publishes without acks, `emit:JOIN,PUBLISH` for application events of a worker or any Socket.IO server,
    /// `send:EVENT` for an application that broadcasts one event to all its clients, `nats` for a NATS server,
    /// `jetstream` for one whose stream republishes `in.>` as `out.>`.
    #[arg(long)]
    #[serde(deserialize_with = "written")]
    pub(crate) dialect: Option<Dialect>,
    /// Client transport [websocket]: websocket, upgrade (from polling), polling, or a mix such as
    /// "websocket:95,upgrade:4,polling:1".
    #[arg(long, value_name = "MIX")]
    #[serde(deserialize_with = "written")]
    pub(crate) transport: Option<TransportMix>,
    /// Number of history items that every member requests when it joins [0].
    #[arg(long, value_name = "N")]
    pub(crate) history: Option<u32>,
    /// Join with presence: members are listed and notified of joins and leaves.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    pub(crate) presence: Option<bool>,
    /// Share of members that read slowly, and their bytes per second: "5%@1KiB". They are counted separately.
    #[arg(long, value_name = "SHARE@BYTES")]
    #[serde(deserialize_with = "written")]
    pub(crate) slow: Option<Slow>,
    /// Average time that a member stays; each member that leaves is replaced immediately.
    #[arg(long, value_name = "TIME", value_parser = crate::util::input::duration)]
    #[serde(deserialize_with = "duration")]
    pub(crate) churn: Option<Duration>,
    /// Share of connections to drop at once, and the time into each measurement: "50%@5s".
    #[arg(long, value_name = "SHARE@TIME")]
    #[serde(deserialize_with = "written")]
    pub(crate) storm: Option<Storm>,
    /// How clients reconnect after losing their connection [official].
    #[arg(long, value_enum, ignore_case = true)]
    #[serde(deserialize_with = "choice")]
    pub(crate) reconnect: Option<Reconnect>,
    /// After a hold, missing deliveries count as lost once nothing has arrived for this long [30s; 2s for `try`].
    #[arg(long, value_name = "TIME", value_parser = crate::util::input::duration)]
    #[serde(deserialize_with = "duration")]
    pub(crate) settle: Option<Duration>,
    /// A condition that every measurement must meet, such as "deliver.p99<50ms" or "lost==0"; repeatable.
    #[arg(long, value_name = "EXPR")]
    pub(crate) expect: Vec<Expectation>,
}

/// A scenario that cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ScenarioError {
    #[error("`{name}` is neither a preset ({presets}) nor a file that can be read: {error}", presets = names())]
    Missing { name: String, error: std::io::Error },
    #[error("{0}: the scenario is empty; `loadtest scenario chat` prints one to start from")]
    Empty(String),
    /// The file is not a valid scenario.
    #[error("{name}: {error}")]
    Unreadable { name: String, error: toml::de::Error },
}

impl Load {
    /// Loads the preset with this name, or else the file at this path.
    ///
    /// # Errors
    /// Neither exists, or the file is invalid.
    pub(crate) fn read(name: &str) -> Result<Load, ScenarioError> {
        let text = match PRESETS.iter().find(|(preset, _)| *preset == name) {
            Some((_, text)) => (*text).to_owned(),
            None => crate::util::input::read_text(Path::new(name))
                .map_err(|error| ScenarioError::Missing { name: name.to_owned(), error })?,
        };
        let load: Load =
            toml::from_str(&text).map_err(|error| ScenarioError::Unreadable { name: name.to_owned(), error })?;
        if load == Load::default() {
            return Err(ScenarioError::Empty(name.to_owned()));
        }
        let folder = Path::new(name).parent().unwrap_or(Path::new(""));
        Ok(Load { text, users: load.users.map(|users| folder.join(users)), ..load })
    }

    /// Merges two scenarios. Fields set in `self` override those of `base`.
    pub(crate) fn over(self, base: Load) -> Load {
        // A plan replaces the base's `members` and `duration`; `rate` and `outstanding` replace each other.
        let (planned, paced) = (self.plan.is_some(), self.rate.is_some() || self.outstanding.is_some());
        let overridden: Vec<_> = self.expect.iter().map(|it| it.metric).collect();
        let kept = base.expect.into_iter().filter(|it| !overridden.contains(&it.metric));
        Load {
            about: self.about.or(base.about),
            journey: base.journey,
            text: base.text,
            users: self.users.or(base.users),
            group: self.group.or(base.group),
            members: self.members.or(base.members.filter(|_| !planned)),
            duration: self.duration.or(base.duration.filter(|_| !planned)),
            plan: self.plan.or(base.plan),
            arrivals: self.arrivals.or(base.arrivals),
            publishers: self.publishers.or(base.publishers),
            rate: self.rate.or(base.rate.filter(|_| !paced)),
            outstanding: self.outstanding.or(base.outstanding.filter(|_| !paced)),
            payload: self.payload.or(base.payload),
            publishers_join: self.publishers_join.or(base.publishers_join),
            content: self.content.or(base.content),
            compression: self.compression.or(base.compression),
            path: self.path.or(base.path),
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
            settle: self.settle.or(base.settle),
            expect: kept.chain(self.expect).collect(),
        }
    }
}

/// The names of the presets, separated by commas.
pub(crate) fn names() -> String {
    PRESETS.map(|(name, _)| name).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_preset_parses_and_has_a_description() {
        for (name, _) in PRESETS {
            let load = Load::read(name).unwrap();
            assert!(load.about.is_some_and(|about| about.len() > 20), "{name}");
        }
    }

    #[test]
    fn a_file_uses_the_same_keys_as_the_command_line() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("mine.toml");
        let text = "members = 500\nduration = \"5s\"\nslow = \"1%@2KiB\"\nexpect = [\"lost==0\"]\npresence = true\n";
        std::fs::write(&file, text).unwrap();
        let load = Load::read(file.to_str().unwrap()).unwrap();
        assert_eq!(load.members.unwrap().to_string(), "500");
        assert_eq!((load.duration, load.presence), (Some(Duration::from_secs(5)), Some(true)));
        assert_eq!(load.expect.len(), 1);
    }

    #[test]
    fn an_unknown_key_or_value_is_reported_with_its_line() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("bad.toml");
        for (text, fragment) in [
            ("members = 5\nmembrs = 5\n", "membrs"),
            ("churn = \"soon\"\n", "soon"),
            ("members = 5\nexpect = [\"found==0\"]\n", "line 2"),
        ] {
            std::fs::write(&file, text).unwrap();
            let error = Load::read(file.to_str().unwrap()).unwrap_err().to_string();
            assert!(error.contains(fragment) && error.contains("line"), "{error}");
        }
        std::fs::write(&file, "# nothing\n").unwrap();
        assert!(matches!(Load::read(file.to_str().unwrap()), Err(ScenarioError::Empty(_))));
        assert!(Load::read("brodcast").unwrap_err().to_string().contains("broadcast"));
    }

    #[test]
    fn the_command_line_overrides_a_key_and_its_alternatives() {
        let base: Load =
            toml::from_str("members = 5\nrate = 3\nrooms = 7\nexpect = [\"lost<9\", \"refused==0\"]").unwrap();
        let overrides: Load =
            toml::from_str("plan = \"0..9@1s, hold 1s\"\noutstanding = 4\nexpect = [\"lost==0\"]").unwrap();
        let load = overrides.over(base);
        assert_eq!((load.members, load.rate, load.outstanding, load.rooms), (None, None, Some(4), Some(7)));
        assert_eq!(load.expect.iter().map(ToString::to_string).collect::<Vec<_>>(), ["refused==0", "lost==0"]);
    }
}
