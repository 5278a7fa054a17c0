//! Starts the clients of a round: publishers and subscribers on every node, and a few official clients.
//!
//! Invariants: every room has a member on every node and a publisher on every node that is allowed to publish to it; a
//! client that loses its node reconnects to the next one.

use std::rc::Rc;
use std::time::Duration;

use clap::Args;

use crate::official::{self, Language, OfficialClient};
use crate::publisher::{self, Publisher};
use crate::round_state::RoundState;
use crate::subscriber::{self, Subscriber};

/// The numbers of clients, rooms and messages.
#[derive(Clone, Debug, Args)]
pub(crate) struct Load {
    /// Number of rooms.
    #[arg(long, default_value_t = 30)]
    pub(crate) rooms: usize,
    /// Messages per second, over all publishers.
    #[arg(long, default_value_t = 300)]
    pub(crate) rate: u64,
    /// Publishers on each node.
    #[arg(long, default_value_t = 2)]
    pub(crate) publishers: usize,
    /// Subscribers to each group of rooms, on each node.
    #[arg(long, default_value_t = 1)]
    pub(crate) crowd: usize,
    /// Rooms that each subscriber joins.
    #[arg(long, default_value_t = 5)]
    pub(crate) rooms_per_subscriber: usize,
    /// Processes of the official JavaScript client, each in three rooms (needs STARLING_E2E: the folder with
    /// node_modules).
    #[arg(long, default_value_t = 2)]
    pub(crate) official: usize,
    /// Processes of python-socketio, each in three rooms (needs STARLING_PYTHON: an interpreter that has the package).
    #[arg(skip)]
    pub(crate) python: usize,
}

/// The number of rooms that an official client joins.
const OFFICIAL_ROOMS: usize = 3;
/// Subscribers periodically rejoin a room. Their rejoins are `REFRESH_PACE` apart, and each subscriber rejoins at most
/// once per `REFRESH_MIN`.
const REFRESH_PACE: Duration = Duration::from_millis(10);
const REFRESH_MIN: Duration = Duration::from_secs(1);

impl Load {
    /// Names of the rooms.
    pub(crate) fn names(&self) -> Vec<String> {
        (0..self.rooms).map(|number| format!("room-{number}")).collect()
    }

    /// The interval between two messages of one publisher.
    fn pace(&self, endpoints: usize) -> Duration {
        let publishers = u64::try_from(endpoints * self.publishers).unwrap_or(1).max(1);
        Duration::from_millis((1000 * publishers / self.rate.max(1)).max(1))
    }

    /// The time a publisher needs to publish once to every room.
    pub(crate) fn cycle_time(&self, endpoints: usize) -> Duration {
        self.pace(endpoints) * u32::try_from(self.rooms).unwrap_or(u32::MAX)
    }

    /// Starts all clients. `publishes(node, room)` selects the rooms that each node's publishers use. Dropping the
    /// result kills the official clients.
    pub(crate) fn start(
        &self,
        state: &Rc<RoundState>,
        endpoints: usize,
        publishes: impl Fn(usize, &str) -> bool,
    ) -> anyhow::Result<Vec<OfficialClient>> {
        let rooms = self.names();
        let shares = rooms.len().div_ceil(self.rooms_per_subscriber.max(1));
        let refresh = REFRESH_MIN.max(REFRESH_PACE * u32::try_from(endpoints * shares * self.crowd)?);
        let mut turn = Duration::ZERO;
        let pace = self.pace(endpoints);
        for home in 0..endpoints {
            for number in 0..self.publishers {
                let mut own: Vec<String> = rooms.iter().filter(|room| publishes(home, room)).cloned().collect();
                // Rotate the list so that the publishers do not all write to the same room at once.
                let turn = own.len() * (home * self.publishers + number) / (endpoints * self.publishers).max(1);
                own.rotate_left(turn);
                if !own.is_empty() {
                    let config = Publisher { name: format!("p{home}{number}"), home, starting: None, rooms: own, pace };
                    state.tasks.spawn_local(publisher::run(config, state.clone()));
                }
            }
            for (number, some) in rooms.chunks(self.rooms_per_subscriber.max(1)).enumerate() {
                for copy in 0..self.crowd {
                    turn += REFRESH_PACE;
                    let config = Subscriber {
                        name: format!("s{home}-{number}-{copy}"),
                        home,
                        rooms: some.to_vec(),
                        refresh,
                        first_refresh: turn,
                        leaves_early: (number + copy) % 2 == 1,
                        joining: Some(state.joining_guard()),
                    };
                    state.tasks.spawn_local(subscriber::run(config, state.clone()));
                }
            }
        }
        let some = |number: usize| -> Vec<String> {
            rooms.iter().cycle().skip(number * OFFICIAL_ROOMS).take(OFFICIAL_ROOMS.min(rooms.len())).cloned().collect()
        };
        let languages = [(Language::JavaScript, self.official), (Language::Python, self.python)];
        let each = languages.into_iter().flat_map(|(language, count)| (0..count).map(move |number| (language, number)));
        each.map(|(language, number)| official::start(state, language, number, &some(number))).collect()
    }
}
