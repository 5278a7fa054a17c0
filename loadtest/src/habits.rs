//! How the members of a test differ and move: transports, slow readers, comings and goings, ways to return.
//!
//! Invariants: each reads back as it was written; who is what follows from a member's number alone, so that every process
//! deals the shares out alike and any first few members have nearly the shares of all.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use bytesize::ByteSize;
use serde::{Deserialize, Serialize};

use crate::client::Transport;

/// The golden ratio's fraction: its multiples cover the unit interval evenly at every length.
const GOLDEN: f64 = 0.618_033_988_749_894_9;
/// The same property, another sequence: slow readers are found among all transports and rooms.
const SILVER: f64 = 0.414_213_562_373_095_1;

/// A point in [0, 1) for number `index`; consecutive ones are far apart, and any run of them is spread evenly.
pub(crate) fn spread(index: u32) -> f64 {
    (f64::from(index) * GOLDEN).fract()
}

/// Transports and their weights: `polling`, or `websocket:95,upgrade:4,polling:1`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mix(Vec<(Transport, u32)>);

impl Mix {
    /// The transport of member `index`.
    pub(crate) fn of(&self, index: u32) -> Transport {
        let total: u32 = self.0.iter().map(|(_, weight)| weight).sum();
        // Halfway between points, so that a share of one in a hundred does not begin with the very first member.
        let mut point = (spread(index) + 0.5).fract() * f64::from(total);
        for (transport, weight) in &self.0 {
            point -= f64::from(*weight);
            if point < 0.0 {
                return *transport;
            }
        }
        self.0.first().map_or(Transport::WebSocket, |(transport, _)| *transport)
    }

    /// The most sockets that one member takes.
    pub(crate) fn sockets(&self) -> u32 {
        self.0.iter().map(|(transport, _)| transport.sockets()).max().unwrap_or(1)
    }
}

impl Default for Mix {
    fn default() -> Mix {
        Mix(vec![(Transport::WebSocket, 1)])
    }
}

impl FromStr for Mix {
    type Err = String;

    fn from_str(text: &str) -> Result<Mix, String> {
        let parse = |part: &str| {
            let (name, weight) = part.split_once(':').unwrap_or((part, "1"));
            let transport = Transport::from_name(name.trim())?;
            Some((transport, weight.trim().parse().ok().filter(|weight| (1..=1_000_000).contains(weight))?))
        };
        let mix: Option<Vec<_>> = text.split(',').map(parse).collect();
        mix.map(Mix).ok_or_else(|| {
            format!("`{text}` is no transport: websocket, upgrade, polling, or a mix such as websocket:95,upgrade:4,polling:1")
        })
    }
}

impl fmt::Display for Mix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let [(transport, _)] = self.0[..] {
            return f.write_str(transport.name());
        }
        for (index, (transport, weight)) in self.0.iter().enumerate() {
            write!(f, "{}{}:{weight}", if index == 0 { "" } else { "," }, transport.name())?;
        }
        Ok(())
    }
}

/// Members that read too slowly: `1%@2KiB` lets one in a hundred take 2 KiB a second; `10%@0` lets a tenth stop reading.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Slow {
    share: Share,
    /// What each of them takes.
    pub(crate) bytes_per_second: u32,
}

impl Slow {
    /// Whether member `index` is one of them.
    pub(crate) fn includes(&self, index: u32) -> bool {
        (f64::from(index) * SILVER + 0.5).fract() < self.share.0
    }
}

impl FromStr for Slow {
    type Err = String;

    fn from_str(text: &str) -> Result<Slow, String> {
        let slow = text.split_once('@').and_then(|(share, bytes)| {
            let bytes = bytes.trim().parse::<ByteSize>().ok()?.as_u64();
            Some(Slow { share: share.parse().ok()?, bytes_per_second: u32::try_from(bytes).ok()? })
        });
        slow.ok_or_else(|| format!("`{text}` does not say who reads how slowly, such as `1%@2KiB` a second"))
    }
}

impl fmt::Display for Slow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}B", self.share, self.bytes_per_second)
    }
}

/// Connections that break all at once: `50%@5s` cuts half of them off, 5 seconds into every measurement.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Storm {
    share: Share,
    /// From the first message of a measurement.
    pub(crate) at: Duration,
}

impl Storm {
    /// Whether it hits somebody at this point of [0, 1).
    pub(crate) fn hits(&self, point: f64) -> bool {
        point < self.share.0
    }
}

impl FromStr for Storm {
    type Err = String;

    fn from_str(text: &str) -> Result<Storm, String> {
        let storm = text.split_once('@').and_then(|(share, at)| {
            Some(Storm { share: share.parse().ok()?, at: crate::input::duration(at.trim()).ok()? })
        });
        storm.ok_or_else(|| format!("`{text}` does not say who is cut off when, such as `50%@5s`"))
    }
}

impl fmt::Display for Storm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.share, humantime::format_duration(self.at))
    }
}

/// How members come back whose connection broke.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Reconnect {
    /// As the official client does: after a second, give or take half of it, then twice as long, up to 5 seconds.
    #[default]
    Official,
    /// Without a pause.
    AtOnce,
    /// Not at all.
    Never,
}

impl Reconnect {
    /// The pause before attempt number `attempts` (from 0), with `random` in [0, 1); nothing if there is none.
    pub(crate) fn pause(self, attempts: u32, random: f64) -> Option<Duration> {
        const FIRST_S: f64 = 1.0;
        const LONGEST_S: f64 = 5.0;
        const JITTER: f64 = 0.5;
        match self {
            Reconnect::Official => {
                let base = FIRST_S * f64::from(1_u32 << attempts.min(16));
                Some(Duration::from_secs_f64((base * (1.0 + JITTER * (2.0 * random - 1.0))).min(LONGEST_S)))
            }
            // A server that refuses at once must not make the generator spin.
            Reconnect::AtOnce => Some(Duration::from_millis(if attempts == 0 { 0 } else { 100 })),
            Reconnect::Never => None,
        }
    }
}

/// A part of the members, written as `12.5%`.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct Share(f64);

impl FromStr for Share {
    type Err = ();

    fn from_str(text: &str) -> Result<Share, ()> {
        let percent: f64 = text.trim().strip_suffix('%').and_then(|number| number.parse().ok()).ok_or(())?;
        if percent > 0.0 && percent <= 100.0 { Ok(Share(percent / 100.0)) } else { Err(()) }
    }
}

impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Six digits are more than anybody writes and fewer than a float's noise.
        write!(f, "{}%", (self.0 * 1e8).round() / 1e6)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mix_deals_transports_out_by_weight_from_the_first_members_on() {
        let mix: Mix = "websocket:90,upgrade:8,polling:2".parse().unwrap();
        for members in [100, 1000] {
            let count = |wanted| (0..members).filter(|index| mix.of(*index) == wanted).count();
            let part = |percent: usize| members as usize * percent / 100;
            for (transport, percent) in [(Transport::WebSocket, 90), (Transport::Upgrade, 8), (Transport::Polling, 2)] {
                assert!(
                    count(transport).abs_diff(part(percent)) <= 2,
                    "{transport:?} of {members}: {}",
                    count(transport)
                );
            }
        }
        assert_eq!("polling".parse::<Mix>().unwrap().of(7), Transport::Polling);
    }

    #[test]
    fn slow_readers_are_their_share_and_of_every_transport() {
        let slow: Slow = "10%@2KiB".parse().unwrap();
        let mix: Mix = "websocket:1,polling:1".parse().unwrap();
        let chosen: Vec<u32> = (0..1000).filter(|index| slow.includes(*index)).collect();
        assert!(chosen.len().abs_diff(100) <= 3, "{}", chosen.len());
        let polling = chosen.iter().filter(|index| mix.of(**index) == Transport::Polling).count();
        assert!(polling.abs_diff(50) < 15, "{polling}");
        assert_eq!(slow.bytes_per_second, 2048);
    }

    #[test]
    fn everything_reads_back_as_it_was_written() {
        for text in ["websocket", "websocket:95,upgrade:4,polling:1"] {
            assert_eq!(text.parse::<Mix>().unwrap().to_string(), text);
        }
        assert_eq!("1%@100B".parse::<Slow>().unwrap().to_string(), "1%@100B");
        assert_eq!("33.3%@5s".parse::<Storm>().unwrap().to_string(), "33.3%@5s");
    }

    #[test]
    fn what_makes_no_sense_is_refused() {
        for bad in ["", "tcp", "websocket:0", "websocket:x", "websocket,"] {
            assert!(bad.parse::<Mix>().is_err(), "{bad}");
        }
        for bad in ["", "1%", "0%@5", "101%@5", "1@5", "1%@lots"] {
            assert!(bad.parse::<Slow>().is_err(), "{bad}");
        }
        for bad in ["", "50%", "50%@", "50%@soon", "-1%@5s"] {
            assert!(bad.parse::<Storm>().is_err(), "{bad}");
        }
    }

    #[test]
    fn clients_come_back_after_the_pauses_of_the_official_one() {
        let pauses =
            |random| (0..4).map(|n| Reconnect::Official.pause(n, random).unwrap().as_secs_f64()).collect::<Vec<_>>();
        assert_eq!(pauses(0.5), [1.0, 2.0, 4.0, 5.0]);
        assert_eq!(pauses(0.0), [0.5, 1.0, 2.0, 4.0]);
        assert_eq!(Reconnect::Official.pause(u32::MAX, 0.9), Some(Duration::from_secs(5)));
        assert_eq!(Reconnect::AtOnce.pause(0, 0.9), Some(Duration::ZERO));
        assert_eq!(Reconnect::Never.pause(0, 0.9), None);
    }
}
