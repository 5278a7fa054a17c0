//! What people see while a run is under way: a live view in a terminal, else one line a second.
//!
//! Invariant: a view only reads the record; what it shows is in the reports too.

use std::io::IsTerminal as _;

use tokio::sync::watch;

use crate::live::Live;
use crate::report::{self, second_line};
use crate::settings::Settings;
use crate::step::Step;
use crate::timeline::{Second, Timeline};

/// Where progress is shown.
pub(crate) struct View {
    /// The whole terminal; lines on stderr otherwise.
    live: Option<Live>,
    newest: watch::Sender<Second>,
}

impl View {
    /// A live view if there is a terminal for it and nobody wants lines.
    pub(crate) fn open(settings: &Settings, plain: bool) -> View {
        let terminal = std::io::stdout().is_terminal() && std::io::stderr().is_terminal();
        let heading = report::heading(settings);
        let live = if terminal && !plain { Live::open(&heading).ok() } else { None };
        if live.is_none() {
            eprintln!("{heading}");
        }
        View { live, newest: watch::Sender::default() }
    }

    /// The newest second, for whoever else shows it.
    pub(crate) fn seconds(&self) -> watch::Receiver<Second> {
        self.newest.subscribe()
    }

    /// Whether [`View::frame`] wants to be called.
    pub(crate) fn is_live(&self) -> bool {
        self.live.is_some()
    }

    /// Draws; whether somebody wants the run to end.
    pub(crate) fn frame(&mut self, timeline: &Timeline) -> bool {
        self.live.as_mut().is_some_and(|live| live.frame(timeline))
    }

    /// Another second is over.
    pub(crate) fn second(&mut self, timeline: &Timeline) {
        let Some(second) = timeline.seconds.last() else { return };
        self.newest.send_replace(second.clone());
        if !self.is_live() {
            eprintln!("{}", second_line(second));
        }
    }

    /// Something happened that is marked in the record.
    pub(crate) fn mark(&mut self, text: &str) {
        if !self.is_live() {
            eprintln!("{text}");
        }
    }

    /// Something to know that is in no record.
    pub(crate) fn note(&mut self, text: &str) {
        match &mut self.live {
            None => eprintln!("{text}"),
            Some(live) => live.note(text),
        }
    }

    /// A measurement is over.
    pub(crate) fn step(&mut self, settings: &Settings, step: &Step) {
        self.note(&report::step_line(settings, step));
    }
}
