//! `starling top`: a live view of the cluster from one node, refreshed every second.
//!
//! Invariants: the displayed values derive from the last two samples alone, and rendering is a pure function of those
//! values. Without a terminal, the same screen is printed once as text. A failed request is displayed and retried.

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
    render::Picture,
    snapshot::{Answer, Order, Sight},
};
use super::{
    Exit,
    admin_client::{self, AskArgs, AskError},
    say, status,
};
use crate::util::clock;

/// Interval between samples.
const ASK_EVERY: Duration = Duration::from_secs(1);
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
    ask: AskArgs,
}

/// The view state that the keyboard controls.
#[derive(Debug, Default, PartialEq)]
struct Wishes {
    order: Order,
    /// Whether the display is paused.
    held: bool,
    leaves: bool,
}

pub(super) fn run(arguments: &TopArgs) -> Exit {
    let first = match look(arguments, None) {
        Ok(first) => first,
        Err(error) => return admin_client::complain(&arguments.ask, &error),
    };
    if arguments.ask.json || !stdout().is_terminal() || !stdin().is_terminal() {
        return print(arguments, &first);
    }
    let (told, answers) = mpsc::channel();
    let mut terminal = match ratatui::try_init() {
        Ok(terminal) => terminal,
        Err(error) => {
            super::complain(format_args!("error: cannot initialize the terminal: {error}"));
            return Exit::Failed;
        }
    };
    let asking = arguments.clone();
    // The thread is not joined at exit, because it may be blocked on an unresponsive node.
    thread::spawn(move || ask_on(&asking, first, &told));
    let watched = watch(&mut terminal, &answers, &arguments.ask.admin);
    ratatui::restore();
    match watched {
        Ok(()) => Exit::Ok,
        Err(error) => {
            super::complain(format_args!("error: {error}"));
            Exit::Failed
        }
    }
}

/// Takes a second sample after one second, so that rates are known, and prints the result once.
fn print(arguments: &TopArgs, first: &Answer) -> Exit {
    thread::sleep(ASK_EVERY);
    let now = match look(arguments, Some(first)) {
        Ok(now) => now,
        Err(error) => return admin_client::complain(&arguments.ask, &error),
    };
    let sight = Sight::new(Some(first), &now, Order::default());
    if arguments.ask.json {
        say(serde_json::json!(sight));
        return Exit::Ok;
    }
    let height = PRINTED.1.max(u16::try_from(sight.nodes.len()).unwrap_or(u16::MAX).saturating_add(12));
    let mut buffer = Buffer::empty(Rect::new(0, 0, PRINTED.0, height));
    Picture { sight: &sight, keys: None }.render(buffer.area, &mut buffer);
    say(render::text(&buffer).trim_end());
    Exit::Ok
}

/// Polls the node and sends each sample, until the receiver is dropped.
fn ask_on(arguments: &TopArgs, first: Answer, told: &Sender<Result<Answer, String>>) {
    let mut last = first.clone();
    let mut answer = Ok(first);
    while told.send(answer).is_ok() {
        thread::sleep(ASK_EVERY);
        answer = look(arguments, Some(&last)).map_err(|error| error.to_string());
        if let Ok(answer) = &answer {
            last = answer.clone();
        }
    }
}

fn watch(
    terminal: &mut DefaultTerminal,
    answers: &Receiver<Result<Answer, String>>,
    admin: &str,
) -> std::io::Result<()> {
    const KEYS_EVERY: Duration = Duration::from_millis(50);
    let (mut before, mut now, mut trouble): (Option<Answer>, Option<Answer>, Option<String>) = (None, None, None);
    let mut wishes = Wishes::default();
    while !wishes.leaves {
        match answers.recv_timeout(KEYS_EVERY) {
            Ok(_) if wishes.held => {}
            Ok(Ok(answer)) => {
                before = now.replace(answer);
                trouble = None;
            }
            Ok(Err(error)) => trouble = Some(error),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
        }
        while event::poll(Duration::ZERO)? {
            if let Event::Key(key) = event::read()? {
                wishes.press(key);
            }
        }
        if let Some(now) = &now {
            let mut sight = Sight::new(before.as_ref(), now, wishes.order);
            sight.complaints.extend(trouble.iter().map(|error| format!("{admin}: {error}")));
            let picture = Picture { sight: &sight, keys: Some(wishes.held) };
            terminal.draw(|frame| frame.render_widget(picture, frame.area()))?;
        }
    }
    Ok(())
}

impl Wishes {
    fn press(&mut self, key: KeyEvent) {
        if key.kind == KeyEventKind::Release {
            return;
        }
        let control = key.modifiers.contains(KeyModifiers::CONTROL);
        self.leaves |= key.code == KeyCode::Esc;
        let KeyCode::Char(letter) = key.code else { return };
        match letter {
            'c' if control => self.leaves = true,
            'q' => self.leaves = true,
            's' => self.order = self.order.next(),
            ' ' => self.held = !self.held,
            _ => {}
        }
    }
}

/// Fetches one sample from the node. Reuses the rooms of `last` while they are fresh.
fn look(arguments: &TopArgs, last: Option<&Answer>) -> Result<Answer, AskError> {
    let (ready, report) = status::ask(&arguments.ask)?;
    let at = clock::now();
    let is_fresh = |answer: &&Answer| at.saturating_duration_since(answer.rooms_at) < ROOMS_EVERY;
    let (rooms, rooms_at) = match last.filter(is_fresh) {
        Some(last) => (last.rooms.clone(), last.rooms_at),
        None => (rooms(arguments)?, at),
    };
    Ok(Answer { at, ready, report, namespace: arguments.namespace.clone(), rooms, rooms_at })
}

/// Fetches the first thousand rooms by name, with their member counts.
fn rooms(arguments: &TopArgs) -> Result<Vec<(String, u64)>, AskError> {
    let path = format!("/api/rooms?limit=1000&namespace={}", admin_client::encoded(&arguments.namespace));
    let page: Value = admin_client::get(&arguments.ask, &path)?;
    let room = |room: &Value| Some((room["room"].as_str()?.to_owned(), room["sockets"].as_u64()?));
    Ok(page["rooms"].as_array().into_iter().flatten().filter_map(room).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_sort_hold_and_leave() {
        let mut wishes = Wishes::default();
        let mut press = |code, modifiers| {
            wishes.press(KeyEvent::new(code, modifiers));
            (wishes.order, wishes.held, wishes.leaves)
        };
        let none = KeyModifiers::NONE;
        assert_eq!(press(KeyCode::Char('x'), none), (Order::Node, false, false));
        assert_eq!(press(KeyCode::Char('s'), none), (Order::Connections, false, false));
        assert_eq!(press(KeyCode::Char(' '), none), (Order::Connections, true, false));
        assert_eq!(press(KeyCode::Char('c'), none), (Order::Connections, true, false));
        assert_eq!(press(KeyCode::Char('c'), KeyModifiers::CONTROL), (Order::Connections, true, true));
    }
}
