//! The full-screen terminal view, drawn from the run's timeline.
//!
//! The terminal is restored when the view is dropped, also after a panic. `q`, Escape and Ctrl-C end the run; they are
//! read as keys because a terminal in raw mode sends no signals.

use std::io::{self, Stdout};
use std::time::Duration;

use ratatui::Frame;
use ratatui::Terminal;
use ratatui::backend::CrosstermBackend;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyModifiers};
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Style, Stylize as _};
use ratatui::symbols::Marker;
use ratatui::text::{Line, Span};
use ratatui::widgets::{Axis, Block, Chart, Dataset, GraphType, Paragraph, Row, Table, Wrap};

use crate::results::timeline::{Second, Timeline};
use crate::util::format::{bytes, count, milliseconds};

/// Seconds that the plots show.
const WINDOW: usize = 120;
/// Maximum number of notes retained for display.
const NOTES_MAX: usize = 50;

/// The full-screen view. It owns the terminal until it is dropped.
pub(crate) struct Live {
    terminal: Terminal<CrosstermBackend<Stdout>>,
    heading: String,
    notes: Vec<String>,
}

impl Live {
    /// Switches the terminal to raw mode and the alternate screen.
    pub(crate) fn open(heading: &str) -> io::Result<Live> {
        let terminal = ratatui::try_init()?;
        Ok(Live { terminal, heading: heading.to_owned(), notes: Vec::new() })
    }

    /// Adds a line to the notes pane.
    pub(crate) fn note(&mut self, text: &str) {
        self.notes.push(text.to_owned());
        let surplus = self.notes.len().saturating_sub(NOTES_MAX);
        self.notes.drain(..surplus);
    }

    /// Draws one frame. Returns `true` if the user pressed a quit key.
    pub(crate) fn frame(&mut self, timeline: &Timeline) -> bool {
        let Live { terminal, heading, notes } = self;
        // A drawing error must not abort the measurement.
        let _ = terminal.draw(|frame| draw(frame, heading, notes, timeline));
        quit_requested()
    }
}

impl Drop for Live {
    fn drop(&mut self) {
        ratatui::restore();
    }
}

/// Reads pending key presses without blocking. Returns `true` for a quit key.
fn quit_requested() -> bool {
    while event::poll(Duration::ZERO).unwrap_or(false) {
        let Ok(Event::Key(key)) = event::read() else { continue };
        let control_c = key.code == KeyCode::Char('c') && key.modifiers.contains(KeyModifiers::CONTROL);
        if control_c || matches!(key.code, KeyCode::Char('q') | KeyCode::Esc) {
            return true;
        }
    }
    false
}

/// Draws the screen from top to bottom: heading, current values, two plots, servers, events and notes.
fn draw(frame: &mut Frame<'_>, heading: &str, notes: &[String], timeline: &Timeline) {
    let servers = u16::try_from(timeline.nodes.len()).unwrap_or(u16::MAX).min(6);
    let servers = if servers == 0 { 0 } else { servers + 3 };
    let [top, values, plots, nodes, bottom] = Layout::vertical([
        Constraint::Length(3),
        Constraint::Length(3),
        Constraint::Min(8),
        Constraint::Length(servers),
        Constraint::Length(7),
    ])
    .areas(frame.area());
    frame.render_widget(Paragraph::new(heading).wrap(Wrap { trim: true }).dim(), top);
    let Some(now) = timeline.seconds.last() else { return };
    draw_values(frame, values, now);
    let first = timeline.seconds.len().saturating_sub(WINDOW);
    draw_plots(frame, plots, &timeline.seconds[first..]);
    if servers > 0 {
        draw_nodes(frame, nodes, timeline, now);
    }
    let [left, right] = Layout::horizontal([Constraint::Fill(1), Constraint::Fill(2)]).areas(bottom);
    let marks = timeline.marks.iter().map(|mark| Line::from(format!("{:>4.0}s  {}", mark.at_s, mark.text)));
    draw_newest(frame, left, " events ", marks.collect());
    draw_newest(frame, right, " measured ", notes.iter().map(|note| Line::from(note.as_str())).collect());
}

/// Draws as many of the last `lines` as fit in `area`.
fn draw_newest(frame: &mut Frame<'_>, area: Rect, title: &str, mut lines: Vec<Line<'_>>) {
    let room = usize::from(area.height.saturating_sub(2));
    lines.drain(..lines.len().saturating_sub(room));
    frame.render_widget(Paragraph::new(lines).block(Block::bordered().title(title.to_owned()).dim()), area);
}

fn draw_values(frame: &mut Frame<'_>, area: Rect, now: &Second) {
    let latency =
        |value: Option<f64>| value.map_or_else(|| "-".to_owned(), |value| format!("{} ms", milliseconds(value)));
    let wrong = now.duplicated + now.reordered + now.disconnects;
    let values = [
        ("members", format!("{} of {}", count(f64::from(now.members)), count(f64::from(now.planned))), false),
        ("published/s", count(now.published), false),
        ("delivered/s", count(now.delivered), false),
        ("p50", latency(now.p50_ms), false),
        ("p99", latency(now.p99_ms), false),
        ("faults", count(wrong as f64), wrong > 0),
    ];
    let columns = Layout::horizontal([Constraint::Fill(1); 6]).split(area);
    for ((name, value, bad), column) in values.into_iter().zip(columns.iter()) {
        let value = if bad { Span::from(value).red().bold() } else { Span::from(value).bold() };
        frame.render_widget(Paragraph::new(vec![Line::from(name).dim(), Line::from(value)]), *column);
    }
}

fn draw_plots(frame: &mut Frame<'_>, area: Rect, seconds: &[Second]) {
    let [left, right] = Layout::horizontal([Constraint::Fill(1), Constraint::Fill(1)]).areas(area);
    let series = |of: fn(&Second) -> Option<f64>| -> Vec<(f64, f64)> {
        seconds.iter().filter_map(|second| Some((second.at_s, of(second)?))).collect()
    };
    let (p50, p99) = (series(|second| second.p50_ms), series(|second| second.p99_ms));
    let span = (seconds.first().map_or(0.0, |first| first.at_s), seconds.last().map_or(1.0, |last| last.at_s));
    plot(frame, left, " latency, ms ", span, &[("p99", Color::Yellow, &p99), ("p50", Color::Cyan, &p50)]);
    let delivered = series(|second| Some(second.delivered));
    plot(frame, right, " deliveries per second ", span, &[("", Color::Green, &delivered)]);
}

/// A curve: its name, its colour and its points.
type Curve<'a> = (&'a str, Color, &'a [(f64, f64)]);

fn plot(frame: &mut Frame<'_>, area: Rect, title: &str, (begin, end): (f64, f64), lines: &[Curve<'_>]) {
    let points = || lines.iter().flat_map(|(_, _, points)| points.iter());
    let top = points().map(|(_, value)| *value).fold(0.0, f64::max).max(1e-3) * 1.1;
    let datasets = lines.iter().map(|(name, color, points)| {
        let dataset = Dataset::default().name(*name).marker(Marker::Braille).graph_type(GraphType::Line);
        dataset.style(Style::new().fg(*color)).data(points)
    });
    let labels = |low: f64, high: f64| [count(low), count(high)].map(Line::from);
    let x = Axis::default().bounds([begin, end]).labels([format!("{begin:.0}s"), format!("{end:.0}s")].map(Line::from));
    let y = Axis::default().bounds([0.0, top]).labels(labels(0.0, top));
    let chart = Chart::new(datasets.collect()).block(Block::bordered().title(title.to_owned()));
    frame.render_widget(chart.x_axis(x.style(Style::new().dim())).y_axis(y.style(Style::new().dim())), area);
}

fn draw_nodes(frame: &mut Frame<'_>, area: Rect, timeline: &Timeline, now: &Second) {
    let text = |value: Option<f64>, form: fn(f64) -> String| value.map_or_else(|| "-".to_owned(), form);
    let rows = timeline.nodes.iter().zip(&now.nodes).map(|(name, node)| {
        let state = match (node.up, node.draining) {
            (false, _) => Span::from("down").red().bold(),
            (true, true) => Span::from("draining").yellow(),
            (true, false) => Span::from("up").green(),
        };
        Row::new([
            Line::from(name.as_str()),
            Line::from(state),
            Line::from(text(node.cores, |cores| format!("{:.0} %", cores * 100.0))),
            Line::from(text(node.rss_bytes, bytes)),
            Line::from(text(node.connections, count)),
            Line::from(text(node.queue_bytes, bytes)),
        ])
    });
    let header = Row::new(["server", "", "CPU", "memory", "connections", "queued"]).dim();
    let table = Table::new(rows, [2, 1, 1, 1, 1, 1].map(Constraint::Fill));
    frame.render_widget(table.header(header).block(Block::bordered()), area);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitor::sampler::NodeSecond;
    use crate::results::timeline::{Mark, MarkKind};
    use ratatui::backend::TestBackend;

    fn screen(timeline: &Timeline, notes: &[String], width: u16, height: u16) -> String {
        let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
        terminal.draw(|frame| draw(frame, "loadtest chat", notes, timeline)).unwrap();
        terminal.backend().to_string()
    }

    fn timeline() -> Timeline {
        let second = |at_s: f64| Second {
            at_s,
            planned: 1000,
            members: 998,
            delivered: 9980.0,
            p50_ms: Some(2.0),
            p99_ms: Some(8.0),
            disconnects: 2,
            nodes: vec![NodeSecond { up: true, cores: Some(0.5), ..NodeSecond::default() }, NodeSecond::default()],
            ..Second::default()
        };
        let nodes = vec!["127.0.0.1:3001".to_owned(), "127.0.0.1:3011".to_owned()];
        let mark = Mark { at_s: 150.0, kind: MarkKind::User, text: "node-1 killed".to_owned() };
        Timeline { nodes, seconds: (1..200).map(|at| second(f64::from(at))).collect(), marks: vec![mark] }
    }

    #[test]
    fn the_screen_shows_current_values_servers_and_events() {
        let shown = screen(&timeline(), &["ok 998 members".to_owned()], 110, 34);
        for text in [
            "loadtest chat",
            "998 of 1,000",
            "9,980",
            "8.00 ms",
            "50 %",
            "down",
            "150s  node-1 killed",
            "ok 998 members",
            "p99",
        ] {
            assert!(shown.contains(text), "no `{text}` in\n{shown}");
        }
    }

    #[test]
    fn any_terminal_size_and_an_empty_timeline_can_be_drawn() {
        for (width, height) in [(1, 1), (20, 5), (80, 24), (300, 100)] {
            screen(&timeline(), &[], width, height);
            screen(&Timeline::default(), &[], width, height);
        }
    }
}
