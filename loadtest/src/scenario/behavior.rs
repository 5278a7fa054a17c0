//! Client behavior in a scenario: transport mix, slow readers, disconnect storms and reconnect policy.
//!
//! Each type's `Display` output parses back to the same value. A member's transport and read speed depend only on its
//! index, so all workers agree on them, and any prefix of the members has nearly the configured shares.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use bytesize::ByteSize;
use serde::{Deserialize, Serialize};

use crate::client::Transport;

/// Fractional part of the golden ratio. Its multiples form a low-discrepancy sequence in [0, 1).
const GOLDEN: f64 = 0.618_033_988_749_894_9;
/// Fractional part of the silver ratio. Slow readers are chosen by its multiples, so that the choice is independent of
/// transport and room, which use [`GOLDEN`].
const SILVER: f64 = 0.414_213_562_373_095_1;

/// Maps `index` to a point in [0, 1). Any run of consecutive indexes is spread evenly.
pub(crate) fn spread(index: u32) -> f64 {
    (f64::from(index) * GOLDEN).fract()
}

/// Transports and their weights: `polling`, or `websocket:95,upgrade:4,polling:1`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TransportMix(Vec<(Transport, u32)>);

impl TransportMix {
    /// The transport of member `index`.
    pub(crate) fn of(&self, index: u32) -> Transport {
        let total: u32 = self.0.iter().map(|(_, weight)| weight).sum();
        // Shift by a half, so that the first transport does not always get member 0, however small its share.
        let mut point = (spread(index) + 0.5).fract() * f64::from(total);
        for (transport, weight) in &self.0 {
            point -= f64::from(*weight);
            if point < 0.0 {
                return *transport;
            }
        }
        self.0.first().map_or(Transport::WebSocket, |(transport, _)| *transport)
    }

    /// The maximum number of TCP connections that one member uses.
    pub(crate) fn sockets(&self) -> u32 {
        self.0.iter().map(|(transport, _)| transport.sockets()).max().unwrap_or(1)
    }
}

impl Default for TransportMix {
    fn default() -> TransportMix {
        TransportMix(vec![(Transport::WebSocket, 1)])
    }
}

impl FromStr for TransportMix {
    type Err = String;

    fn from_str(text: &str) -> Result<TransportMix, String> {
        let parse = |part: &str| {
            let (name, weight) = part.split_once(':').unwrap_or((part, "1"));
            let transport = Transport::from_name(name.trim())?;
            Some((transport, weight.trim().parse().ok().filter(|weight| (1..=1_000_000).contains(weight))?))
        };
        let mix: Option<Vec<_>> = text.split(',').map(parse).collect();
        mix.map(TransportMix).ok_or_else(|| {
            format!(
                "unknown transport `{text}`; expected websocket, upgrade, polling, or a mix such as \
                 websocket:95,upgrade:4,polling:1"
            )
        })
    }
}

impl fmt::Display for TransportMix {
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

/// Slow readers. With `1%@2KiB`, 1% of the members read 2 KiB per second; with `10%@0`, 10% stop reading.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Slow {
    share: Share,
    /// Read rate of each slow reader.
    pub(crate) bytes_per_second: u32,
}

impl Slow {
    /// Whether member `index` is a slow reader.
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
        slow.ok_or_else(|| format!("`{text}` is not SHARE@BYTES per second, such as `1%@2KiB`"))
    }
}

impl fmt::Display for Slow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}B", self.share, self.bytes_per_second)
    }
}

/// A mass disconnect. `50%@5s` drops half of the connections 5 seconds into every measurement.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Storm {
    share: Share,
    /// Delay after the start of a measurement.
    pub(crate) at: Duration,
}

impl Storm {
    /// Whether the storm disconnects a member that drew the random `point` in [0, 1).
    pub(crate) fn hits(&self, point: f64) -> bool {
        point < self.share.0
    }
}

impl FromStr for Storm {
    type Err = String;

    fn from_str(text: &str) -> Result<Storm, String> {
        let storm = text.split_once('@').and_then(|(share, at)| {
            Some(Storm { share: share.parse().ok()?, at: crate::util::input::duration(at.trim()).ok()? })
        });
        storm.ok_or_else(|| format!("`{text}` is not SHARE@TIME, such as `50%@5s`"))
    }
}

impl fmt::Display for Storm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.share, humantime::format_duration(self.at))
    }
}

/// How members reconnect after losing their connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Reconnect {
    /// Like the official client: wait 1 second with 50% jitter, doubling with each attempt up to 5 seconds.
    #[default]
    Official,
    /// Reconnect immediately.
    AtOnce,
    /// Do not reconnect.
    Never,
}

impl Reconnect {
    /// The delay before attempt number `attempts` (from 0), given `random` in [0, 1). `None` means do not reconnect.
    pub(crate) fn delay(self, attempts: u32, random: f64) -> Option<Duration> {
        const FIRST_S: f64 = 1.0;
        const LONGEST_S: f64 = 5.0;
        const JITTER: f64 = 0.5;
        match self {
            Reconnect::Official => {
                let base = FIRST_S * f64::from(1_u32 << attempts.min(16));
                Some(Duration::from_secs_f64((base * (1.0 + JITTER * (2.0 * random - 1.0))).min(LONGEST_S)))
            }
            // Pause between retries, so that a server that refuses immediately does not cause a busy loop.
            Reconnect::AtOnce => Some(Duration::from_millis(if attempts == 0 { 0 } else { 100 })),
            Reconnect::Never => None,
        }
    }
}

/// A fraction of the members, written as `12.5%`.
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
        // Round to six decimals to hide floating-point error.
        write!(f, "{}%", (self.0 * 1e8).round() / 1e6)
    }
}

/// What a payload holds besides its marker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Content {
    /// A string of one repeated character.
    #[default]
    Padding,
    /// An object with a list of varying records, which compresses like real data.
    Json,
}

impl Content {
    /// Whether this is the default.
    pub(crate) fn is_padding(&self) -> bool {
        *self == Content::Padding
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mix_assigns_transports_by_weight_in_every_prefix() {
        let mix: TransportMix = "websocket:90,upgrade:8,polling:2".parse().unwrap();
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
        assert_eq!("polling".parse::<TransportMix>().unwrap().of(7), Transport::Polling);
    }

    #[test]
    fn slow_readers_match_their_share_across_transports() {
        let slow: Slow = "10%@2KiB".parse().unwrap();
        let mix: TransportMix = "websocket:1,polling:1".parse().unwrap();
        let chosen: Vec<u32> = (0..1000).filter(|index| slow.includes(*index)).collect();
        assert!(chosen.len().abs_diff(100) <= 3, "{}", chosen.len());
        let polling = chosen.iter().filter(|index| mix.of(**index) == Transport::Polling).count();
        assert!(polling.abs_diff(50) < 15, "{polling}");
        assert_eq!(slow.bytes_per_second, 2048);
    }

    #[test]
    fn values_round_trip_through_text() {
        for text in ["websocket", "websocket:95,upgrade:4,polling:1"] {
            assert_eq!(text.parse::<TransportMix>().unwrap().to_string(), text);
        }
        assert_eq!("1%@100B".parse::<Slow>().unwrap().to_string(), "1%@100B");
        assert_eq!("33.3%@5s".parse::<Storm>().unwrap().to_string(), "33.3%@5s");
    }

    #[test]
    fn invalid_values_are_rejected() {
        for bad in ["", "tcp", "websocket:0", "websocket:x", "websocket,"] {
            assert!(bad.parse::<TransportMix>().is_err(), "{bad}");
        }
        for bad in ["", "1%", "0%@5", "101%@5", "1@5", "1%@lots"] {
            assert!(bad.parse::<Slow>().is_err(), "{bad}");
        }
        for bad in ["", "50%", "50%@", "50%@soon", "-1%@5s"] {
            assert!(bad.parse::<Storm>().is_err(), "{bad}");
        }
    }

    #[test]
    fn reconnect_delays_match_the_official_client() {
        let pauses =
            |random| (0..4).map(|n| Reconnect::Official.delay(n, random).unwrap().as_secs_f64()).collect::<Vec<_>>();
        assert_eq!(pauses(0.5), [1.0, 2.0, 4.0, 5.0]);
        assert_eq!(pauses(0.0), [0.5, 1.0, 2.0, 4.0]);
        assert_eq!(Reconnect::Official.delay(u32::MAX, 0.9), Some(Duration::from_secs(5)));
        assert_eq!(Reconnect::AtOnce.delay(0, 0.9), Some(Duration::ZERO));
        assert_eq!(Reconnect::Never.delay(0, 0.9), None);
    }
}
