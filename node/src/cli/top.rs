//! `starling top`: a live view of the cluster from one node, refreshed every second.
//!
//! Invariants: the displayed values derive from the last two samples alone, and rendering is a pure function of those
//! values. Without a terminal, the same screen is printed once as text. A failed request is displayed and retried.

mod events;
mod render;
mod snapshot;

use std::{
    io::{IsTerminal, stdin, stdout},
    sync::mpsc::{self, Receiver, RecvTimeoutError, Sender},
    thread,
    time::Duration,
};

use clap::Args;
use ratatui::{
    DefaultTerminal,
    buffer::Buffer,
    crossterm::event::{self, Event, KeyCode, KeyEvent, KeyEventKind, KeyModifiers},
    layout::Rect,
    widgets::Widget,
};
use serde_json::Value;

use self::{
    render::Screen,
    snapshot::{Dashboard, Sample, SortOrder},
};
use super::{
    Exit,
    admin_client::{self, AdminArgs, AdminError},
    fail, print_line, status,
};
use crate::runtime::clock;

/// Interval between samples.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between room listings, which involve all nodes.
const ROOMS_EVERY: Duration = Duration::from_secs(5);
/// Columns and lines of the output when there is no terminal.
const PRINTED: (u16, u16) = (80, 24);

#[derive(Clone, Debug, Args)]
pub(super) struct TopArgs {
    /// The namespace whose rooms are shown.
    #[arg(long, value_name = "NAME", default_value = "/")]
    namespace: String,
    #[command(flatten)]
    pub(super) ask: AdminArgs,
}

/// The view state that the keyboard controls.
#[derive(Debug, Default, PartialEq)]
struct Controls {
    order: SortOrder,
    /// Whether the display is paused.
    paused: bool,
    quit: bool,
}

pub(super) fn run(arguments: &TopArgs) -> Result<Exit, AdminError> {
    let first = fetch_sample(arguments, None)?;
    if arguments.ask.json || !stdout().is_terminal() || !stdin().is_terminal() {
        return print(arguments, &first);
    }
    let (sender, samples) = mpsc::channel();
    let mut terminal = match ratatui::try_init() {
        Ok(terminal) => terminal,
        Err(error) => return Ok(fail(format_args!("cannot initialize the terminal: {error}"))),
    };
    let poll_arguments = arguments.clone();
    // The thread is not joined at exit, because it may be blocked on an unresponsive node.
    thread::spawn(move || poll_node(&poll_arguments, first, &sender));
    let watched = watch(&mut terminal, &samples, arguments.ask.address()?);
    ratatui::restore();
    Ok(watched.map_or_else(fail, |()| Exit::Ok))
}

/// Takes a second sample after one second, so that rates are known, and prints the result once.
fn print(arguments: &TopArgs, first: &Sample) -> Result<Exit, AdminError> {
    thread::sleep(POLL_INTERVAL);
    let now = fetch_sample(arguments, Some(first))?;
    let dashboard = Dashboard::new(Some(first), &now, SortOrder::default());
    if arguments.ask.json {
        print_line(serde_json::json!(dashboard));
        return Ok(Exit::Ok);
    }
    let rows =
        dashboard.nodes.len() + dashboard.worker_lines().len() + dashboard.events.len() + dashboard.problems.len() + 2;
    let height = PRINTED.1.max(u16::try_from(rows).unwrap_or(u16::MAX).saturating_add(12));
    let mut buffer = Buffer::empty(Rect::new(0, 0, PRINTED.0, height));
    Screen { dashboard: &dashboard, keys: None }.render(buffer.area, &mut buffer);
    print_line(render::text(&buffer).trim_end());
    Ok(Exit::Ok)
}

/// Polls the node and sends each sample, until the receiver is dropped.
fn poll_node(arguments: &TopArgs, first: Sample, sender: &Sender<Result<Sample, String>>) {
    let mut last = first.clone();
    let mut sample = Ok(first);
    while sender.send(sample).is_ok() {
        thread::sleep(POLL_INTERVAL);
        sample = fetch_sample(arguments, Some(&last)).map_err(|error| error.to_string());
        if let Ok(sample) = &sample {
            last = sample.clone();
        }
    }
}

fn watch(
    terminal: &mut DefaultTerminal,
    samples: &Receiver<Result<Sample, String>>,
    admin: &str,
) -> std::io::Result<()> {
    const KEYS_EVERY: Duration = Duration::from_millis(50);
    let (mut before, mut now, mut trouble): (Option<Sample>, Option<Sample>, Option<String>) = (None, None, None);
    let mut controls = Controls::default();
    while !controls.quit {
        match samples.recv_timeout(KEYS_EVERY) {
            Ok(_) if controls.paused => {}
            Ok(Ok(sample)) => {
                before = now.replace(sample);
                trouble = None;
            }
            Ok(Err(error)) => trouble = Some(error),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
        }
        while event::poll(Duration::ZERO)? {
            if let Event::Key(key) = event::read()? {
                controls.press(key);
            }
        }
        if let Some(now) = &now {
            let mut dashboard = Dashboard::new(before.as_ref(), now, controls.order);
            dashboard.complaints.extend(trouble.iter().map(|error| format!("{admin}: {error}")));
            let screen = Screen { dashboard: &dashboard, keys: Some(controls.paused) };
            terminal.draw(|frame| frame.render_widget(screen, frame.area()))?;
        }
    }
    Ok(())
}

impl Controls {
    fn press(&mut self, key: KeyEvent) {
        if key.kind == KeyEventKind::Release {
            return;
        }
        let control = key.modifiers.contains(KeyModifiers::CONTROL);
        self.quit |= key.code == KeyCode::Esc;
        let KeyCode::Char(letter) = key.code else { return };
        match letter {
            'c' if control => self.quit = true,
            'q' => self.quit = true,
            's' => self.order = self.order.next(),
            ' ' => self.paused = !self.paused,
            _ => {}
        }
    }
}

/// Fetches one sample from the node. Reuses the rooms of `last` while they are fresh.
fn fetch_sample(arguments: &TopArgs, last: Option<&Sample>) -> Result<Sample, AdminError> {
    let status = status::fetch(&arguments.ask)?;
    let at = clock::now();
    let is_fresh = |sample: &&Sample| at.saturating_duration_since(sample.rooms_at) < ROOMS_EVERY;
    let (rooms, rooms_at) = match last.filter(is_fresh) {
        Some(last) => (last.rooms.clone(), last.rooms_at),
        None => (rooms(arguments)?, at),
    };
    let events = admin_client::get(&arguments.ask, "/api/events").ok();
    Ok(Sample { at, status, namespace: arguments.namespace.clone(), rooms, rooms_at, events })
}

/// Fetches the first thousand rooms by name, with their member counts.
fn rooms(arguments: &TopArgs) -> Result<Vec<(String, u64)>, AdminError> {
    let path = format!("/api/rooms?limit=1000&namespace={}", admin_client::encoded(&arguments.namespace));
    let page: Value = admin_client::get(&arguments.ask, &path)?;
    let room = |room: &Value| Some((room["room"].as_str()?.to_owned(), room["sockets"].as_u64()?));
    Ok(page["rooms"].as_array().into_iter().flatten().filter_map(room).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_sort_pause_and_quit() {
        let mut controls = Controls::default();
        let mut press = |code, modifiers| {
            controls.press(KeyEvent::new(code, modifiers));
            (controls.order, controls.paused, controls.quit)
        };
        let none = KeyModifiers::NONE;
        assert_eq!(press(KeyCode::Char('x'), none), (SortOrder::Node, false, false));
        assert_eq!(press(KeyCode::Char('s'), none), (SortOrder::Connections, false, false));
        assert_eq!(press(KeyCode::Char(' '), none), (SortOrder::Connections, true, false));
        assert_eq!(press(KeyCode::Char('c'), none), (SortOrder::Connections, true, false));
        assert_eq!(press(KeyCode::Char('c'), KeyModifiers::CONTROL), (SortOrder::Connections, true, true));
    }
}
