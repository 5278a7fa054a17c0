//! Progress output during a run: a live view in a terminal, otherwise one line per second.
//!
//! A view only reads the timeline, so the values it shows are also in the reports.

pub(crate) mod exporter;
mod live;

use std::io::IsTerminal as _;

use tokio::sync::watch;

use self::live::Live;
use crate::report::{self, second_line};
use crate::results::step::Step;
use crate::results::timeline::{Second, Timeline};
use crate::settings::Settings;
use crate::util::format::printable;

/// Where progress is shown.
pub(crate) struct View {
    /// The full-screen view, or `None` when printing lines to stderr.
    live: Option<Live>,
    newest: watch::Sender<Second>,
    /// Whether the lines of `loadtest try` take the place of those for each second.
    is_try: bool,
    /// Whether stdout is reserved for a report.
    keeps_stdout: bool,
}

impl View {
    /// Opens the live view if there is a terminal and `plain` is not set; otherwise prints the heading.
    pub(crate) fn open(settings: &Settings, plain: bool, keeps_stdout: bool) -> View {
        let terminal = std::io::stdout().is_terminal() && std::io::stderr().is_terminal();
        let heading = report::heading(settings);
        let live = if terminal && !plain && !settings.is_try() { Live::open(&heading).ok() } else { None };
        if live.is_none() {
            eprintln!("{heading}");
        }
        View { live, newest: watch::Sender::default(), is_try: settings.is_try(), keeps_stdout }
    }

    /// Subscribes to the measurements of the latest second, for the Prometheus exporter.
    pub(crate) fn seconds(&self) -> watch::Receiver<Second> {
        self.newest.subscribe()
    }

    /// Whether the live view is active, so that [`View::frame`] should be called regularly.
    pub(crate) fn is_live(&self) -> bool {
        self.live.is_some()
    }

    /// Draws one frame. Returns `true` if the user pressed a quit key.
    pub(crate) fn frame(&mut self, timeline: &Timeline) -> bool {
        self.live.as_mut().is_some_and(|live| live.frame(timeline))
    }

    /// Passes the measurements of the latest second to the exporter, and prints them unless the live view is active.
    pub(crate) fn second(&mut self, timeline: &Timeline) {
        let Some(second) = timeline.seconds.last() else { return };
        self.newest.send_replace(second.clone());
        if !self.is_live() && !self.is_try {
            eprintln!("{}", second_line(second));
        }
    }

    /// Prints a timeline event. The live view reads events from the timeline instead.
    pub(crate) fn mark(&mut self, text: &str) {
        if !self.is_live() {
            eprintln!("{text}");
        }
    }

    /// Prints a line of `loadtest try`.
    pub(crate) fn trace(&self, line: &str) {
        if self.keeps_stdout {
            return eprintln!("{line}");
        }
        // If stdout is closed, writing the report fails too, and that error is shown.
        let _ = report::write_all(&mut std::io::stdout(), &format!("{line}\n"));
    }

    /// Shows a message that is not part of the timeline.
    pub(crate) fn note(&mut self, text: &str) {
        match &mut self.live {
            None => eprintln!("{text}"),
            Some(live) => live.note(text),
        }
    }

    /// Shows a warning. The live view gets it in several lines, because its pane cuts long ones off.
    pub(crate) fn warn(&mut self, text: &str) {
        const COLUMNS: usize = 50;
        let text = printable(text);
        let Some(live) = &mut self.live else { return eprintln!("warning: {text}") };
        let mut line = "warning:".to_owned();
        for word in text.split(' ') {
            if line.len() + word.len() >= COLUMNS {
                live.note(&std::mem::take(&mut line));
            }
            line.extend([" ", word]);
        }
        live.note(&line);
    }

    /// Shows the summary line of a finished measurement.
    pub(crate) fn step(&mut self, settings: &Settings, step: &Step) {
        self.note(&report::step_line(settings, step));
    }
}
