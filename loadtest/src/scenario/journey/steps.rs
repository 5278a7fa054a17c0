//! A compiled journey: a flat list of steps whose variables are resolved.

use std::ops::RangeInclusive;

use serde::Deserialize;

use super::pick::Pick;
use super::template::{Json, Text};

/// The names and values of a query, a form or headers.
pub(crate) type Fields = Vec<(String, Text)>;

/// The steps that all users follow.
#[derive(Clone, Debug, Default)]
pub(crate) struct Journey {
    pub(crate) steps: Vec<Step>,
    /// The position of the only `connect`.
    pub(crate) connect: usize,
    /// The position at which the activity begins. It is after `connect`, and outside every `repeat`.
    pub(crate) activity: usize,
    pub(crate) lanes: Vec<Lane>,
    /// The credentials that the file itself contains.
    pub(crate) secrets: Vec<String>,
}

/// One action, and what its reply must hold.
#[derive(Clone, Debug)]
pub(crate) struct Step {
    pub(crate) line: usize,
    /// The step's name in reports. It holds no query, body or argument.
    pub(crate) label: String,
    pub(crate) action: Action,
    /// For each seat of a group, whether it takes this step.
    pub(crate) seats: Vec<bool>,
    pub(crate) timeout_ns: u64,
    /// Paths in the reply, and the values that they must have.
    pub(crate) conditions: Vec<(String, Json)>,
    /// The variables to take from the reply.
    pub(crate) saves: Vec<(String, Pick)>,
    /// Whether those variables belong to the whole group.
    pub(crate) shares: bool,
    /// The index in [`Journey::lanes`], if the step sends a probe.
    pub(crate) lane: Option<usize>,
}

/// What a step does.
#[derive(Clone, Debug)]
pub(crate) enum Action {
    Request {
        method: &'static str,
        http: Http,
        body: Option<Body>,
        status: Option<u16>,
    },
    /// The path of `http` is the namespace.
    Connect {
        http: Http,
        auth: Json,
    },
    /// The event is a list of its name and arguments.
    Emit {
        event: Json,
        acked: bool,
    },
    /// The reply is for a server that requests an ack.
    Wait {
        event: Text,
        reply: Option<Json>,
    },
    /// A pause, in nanoseconds.
    Think(RangeInclusive<u64>),
    Meet,
    /// The start of a `repeat`.
    Repeat,
    /// The end of a `repeat` whose first step is at `first`. Without `times`, it lasts until the hold ends.
    Again {
        first: usize,
        times: Option<u32>,
    },
}

/// The parts that a request and a handshake have in common.
#[derive(Clone, Debug)]
pub(crate) struct Http {
    pub(crate) path: Text,
    pub(crate) query: Fields,
    pub(crate) headers: Fields,
}

/// The body of a request.
#[derive(Clone, Debug)]
pub(crate) enum Body {
    Form(Fields),
    Json(Json),
    Text(Text),
}

/// Probes that are owed to the same users in the same way. A sender numbers the probes of each lane separately.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Lane {
    pub(crate) audience: Audience,
    /// The only event in which the probes count, if the step names one.
    pub(crate) event: Option<String>,
}

/// The users that must receive a probe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Audience {
    #[default]
    Group,
    /// The group without the sender.
    Others,
    Sender,
    All,
    AllOthers,
}

impl Audience {
    /// Whether a probe is also owed to the users of other groups.
    pub(crate) fn spans_groups(self) -> bool {
        matches!(self, Audience::All | Audience::AllOthers)
    }

    /// Whether a probe is owed to its sender, or else to another user.
    pub(crate) fn includes(self, is_sender: bool) -> bool {
        match self {
            Audience::Group | Audience::All => true,
            Audience::Others | Audience::AllOthers => !is_sender,
            Audience::Sender => is_sender,
        }
    }
}

impl Action {
    /// The latency series to which the time until the server's reply belongs; `None` if there is no reply.
    pub(crate) fn series(&self) -> Option<&'static str> {
        match self {
            Action::Request { .. } => Some("request"),
            Action::Connect { .. } => Some("connect"),
            Action::Emit { acked, .. } => acked.then_some("ack"),
            Action::Wait { .. } => Some("wait"),
            Action::Think(_) | Action::Meet | Action::Repeat | Action::Again { .. } => None,
        }
    }

    /// Whether this is the start or the end of a `repeat`.
    pub(crate) fn is_loop(&self) -> bool {
        matches!(self, Action::Repeat | Action::Again { .. })
    }
}

impl Journey {
    /// The mean of the pauses in one round of the first `repeat` that a seat takes in the activity.
    pub(crate) fn round_ns(&self, seat: usize) -> u64 {
        let actions = self.steps[self.activity..].iter().filter(|step| step.seats[seat]).map(|step| &step.action);
        let round = actions.skip_while(|it| !it.is_loop()).take_while(|it| !matches!(it, Action::Again { .. }));
        let mean = |it: &Action| if let Action::Think(pause) = it { pause.start().midpoint(*pause.end()) } else { 0 };
        round.map(mean).fold(0, u64::saturating_add)
    }
}
