//! Why something has ended or was refused. The trace, the console and `starling_disconnects_total` all read this.

use std::borrow::Cow;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::metrics::{CauseClass, Label as _, RejectReason};

/// Who closed or refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Actor {
    Client,
    Network,
    Node,
    Application,
}

#[derive(Clone, Debug)]
pub(crate) struct Cause {
    class: CauseClass,
    code: &'static str,
    text: Cow<'static, str>,
}

impl Cause {
    /// An [`Actor`] stands for its most general class.
    pub(crate) fn new(class: impl Into<CauseClass>, code: &'static str, text: impl Into<Cow<'static, str>>) -> Cause {
        Cause { class: class.into(), code, text: text.into() }
    }

    pub(crate) fn class(&self) -> CauseClass {
        self.class
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    pub(super) fn code(&self) -> &'static str {
        self.code
    }

    pub(super) fn actor(&self) -> Actor {
        match self.class {
            CauseClass::Client => Actor::Client,
            CauseClass::Network => Actor::Network,
            CauseClass::Deploy | CauseClass::Crash | CauseClass::Exception | CauseClass::Application => {
                Actor::Application
            }
            CauseClass::Move
            | CauseClass::Continuity
            | CauseClass::PingTimeout
            | CauseClass::SlowReader
            | CauseClass::Limit => Actor::Node,
        }
    }
}

impl From<Actor> for CauseClass {
    fn from(actor: Actor) -> CauseClass {
        match actor {
            Actor::Client => CauseClass::Client,
            Actor::Network => CauseClass::Network,
            Actor::Node => CauseClass::Limit,
            Actor::Application => CauseClass::Application,
        }
    }
}

impl From<RejectReason> for Cause {
    fn from(reason: RejectReason) -> Cause {
        Cause::new(CauseClass::Limit, reason.as_str(), reason.description())
    }
}
