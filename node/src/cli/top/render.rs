//! Renders the screen of `top`, designed for 80 columns and 24 lines.
//!
//! Invariants: the most important information is at the top, and lines that do not fit are cut from the bottom. Colour
//! never carries information that the text lacks.

use ratatui::{
    buffer::Buffer,
    layout::{Constraint, Layout, Rect},
    style::{Color, Modifier, Style},
    text::{Line, Span},
    widgets::{Paragraph, Row as Cells, Table, Widget},
};

use super::{
    events::{EventRow, Timing},
    snapshot::{Dashboard, Row, SortOrder, rounded},
};
use crate::{api::LinkState, cli::status::describe, logging::terminal::printable};

/// The widget that draws the whole screen.
#[derive(Clone, Copy)]
pub(super) struct Screen<'a> {
    pub(super) dashboard: &'a Dashboard,
    /// Whether the display is paused, for the key help line. `None` omits that line, for output without a keyboard.
    pub(super) keys: Option<bool>,
}

const TITLE: Style = Style::new().add_modifier(Modifier::BOLD);
const QUIET: Style = Style::new().add_modifier(Modifier::DIM);
const GOOD: Style = Style::new().fg(Color::Green).add_modifier(Modifier::BOLD);
const BAD: Style = Style::new().fg(Color::Red).add_modifier(Modifier::BOLD);
const WARNING: Style = Style::new().fg(Color::Yellow).add_modifier(Modifier::BOLD);
/// Maximum number of lines for failures, and for warnings.
const PROBLEMS_MAX: usize = 4;
/// Maximum width of the room table, which keeps counts close to their names in a wide window.
const ROOMS_MAX: u16 = 56;
/// The lines that the event table leaves for the rooms and slots.
const ROOMS_LINES: u16 = 4;

impl Widget for Screen<'_> {
    fn render(self, area: Rect, buffer: &mut Buffer) {
        let verdict = verdict(self.dashboard);
        let height = |lines: usize| u16::try_from(lines).unwrap_or(u16::MAX);
        let worker_lines = self.dashboard.worker_lines();
        let parts = [
            Constraint::Length(1),
            Constraint::Length(height(verdict.len())),
            Constraint::Length(1),
            Constraint::Length(height(self.dashboard.nodes.len() + 1)),
            Constraint::Length(1),
            Constraint::Length(height(worker_lines.len())),
            Constraint::Min(0),
            Constraint::Length(u16::from(self.keys.is_some())),
        ];
        let [summary, state, _, nodes, _, workers, rest, keys] = Layout::vertical(parts).areas(area);
        Paragraph::new(total(self.dashboard)).render(summary, buffer);
        Paragraph::new(verdict).render(state, buffer);
        node_table(&self.dashboard.nodes, area.width).render(nodes, buffer);
        Paragraph::new(worker_lines.join("\n")).render(workers, buffer);
        let wanted = if self.dashboard.events.is_empty() { 0 } else { height(self.dashboard.events.len() + 1) };
        let lines = wanted.min(rest.height.saturating_sub(ROOMS_LINES + 1));
        let parts = [Constraint::Length(lines), Constraint::Length(lines.min(1)), Constraint::Min(0)];
        let [events, _, rest] = Layout::vertical(parts).areas(rest);
        event_table(&self.dashboard.events).render(events, buffer);
        let [rooms, _, slots] =
            Layout::horizontal([Constraint::Max(ROOMS_MAX), Constraint::Length(2), Constraint::Length(42)]).areas(rest);
        room_table(self.dashboard).render(rooms, buffer);
        slot_table(&self.dashboard.nodes).render(slots, buffer);
        if let Some(held) = self.keys {
            Paragraph::new(key_line(self.dashboard.order, held)).render(keys, buffer);
        }
    }
}

/// Converts the rendered buffer to lines of text.
pub(super) fn text(buffer: &Buffer) -> String {
    let width = usize::from(buffer.area.width).max(1);
    let line = |cells: &[ratatui::buffer::Cell]| {
        let line: String = cells.iter().map(ratatui::buffer::Cell::symbol).collect();
        format!("{}\n", line.trim_end())
    };
    buffer.content.chunks(width).map(line).collect()
}

fn total(dashboard: &Dashboard) -> Line<'static> {
    let total = &dashboard.total;
    let nodes = u64::try_from(dashboard.nodes.len()).unwrap_or(u64::MAX);
    let mut summary = format!(
        "   {}   in {}/s   out {}/s",
        counted(total.connections, "connection"),
        rate(total.published_per_second),
        rate(total.delivered_per_second),
    );
    if total.delivered_within_ms.is_some() {
        summary.push_str(&format!("   99 % delivered within {}", time(total.delivered_within_ms)));
    }
    Line::from(vec![Span::styled(counted(nodes, "node"), TITLE), summary.into()])
}

fn verdict(dashboard: &Dashboard) -> Vec<Line<'static>> {
    let mut lines = problem_lines("DEGRADED", BAD, &Vec::from_iter(dashboard.complaints.iter().map(printable)));
    if lines.is_empty() {
        let safe = if dashboard.safe_to_lose_one { "safe to lose a node" } else { "not safe to lose a node" };
        lines.push(Line::from(vec![Span::styled("HEALTHY", GOOD), format!("   {safe}").into()]));
    }
    let warnings = dashboard.problems.iter().filter(|it| !it.is_failure()).map(describe);
    lines.extend(problem_lines("WARNING", WARNING, &Vec::from_iter(warnings)));
    lines
}

fn problem_lines(title: &str, style: Style, sentences: &[String]) -> Vec<Line<'static>> {
    let mut lines: Vec<Line<'_>> = Vec::new();
    for sentence in sentences.iter().take(PROBLEMS_MAX) {
        let word = if lines.is_empty() { title.to_owned() } else { " ".repeat(title.len()) };
        lines.push(Line::from(vec![Span::styled(word, style), format!("   {sentence}").into()]));
    }
    if let (Some(last), more @ 1..) = (lines.last_mut(), sentences.len().saturating_sub(PROBLEMS_MAX)) {
        last.push_span(format!("; and {more} more"));
    }
    lines
}

/// The table of nodes. Columns that do not fit into `width` are dropped from the right.
fn node_table(nodes: &[Row], width: u16) -> Table<'static> {
    let header = ["NODE", "STATE", "CONNS", "IN/s", "OUT/s", "P99", "LAG", "CPU", "MEM", "FILES", "LINK", "UP"];
    let longest = nodes.iter().map(|row| Span::raw(&row.node).width()).max().unwrap_or(0).max(header[0].len());
    let widths = [longest, 8, 6, 5, 5, 5, 4, 4, 4, 5, 6, 3].map(|width| u16::try_from(width).unwrap_or(u16::MAX));
    let ends = widths.iter().scan(0_u16, |end, width| {
        *end = end.saturating_add(*width).saturating_add(1);
        Some(*end)
    });
    let fitting = ends.take_while(|end| *end <= width.saturating_add(1)).count().max(1);
    let rows = nodes.iter().map(|row| {
        Cells::new(cells(row).into_iter().take(fitting)).style(if row.is_well { Style::new() } else { BAD })
    });
    // Names are aligned left, and numbers right.
    let title = |(column, name): (usize, &str)| {
        let title = Line::from(name.to_owned());
        if column < 2 { title } else { title.right_aligned() }
    };
    let header = header.into_iter().enumerate().map(title).take(fitting);
    Table::new(rows, widths.into_iter().take(fitting)).header(Cells::new(header).style(TITLE))
}

fn cells(row: &Row) -> Vec<Line<'static>> {
    let percent = |share: Option<u64>| share.map_or_else(unknown, |share| format!("{share}%"));
    let count = |count: Option<u64>| count.map_or_else(unknown, short);
    let link = row.link.as_ref().map_or_else(
        || "-".to_owned(),
        |link| match link.state {
            LinkState::Up => micros(link.rtt_us),
            LinkState::Connecting | LinkState::Down => "down".to_owned(),
        },
    );
    vec![
        row.node.clone().into(),
        row.state.into(),
        Line::from(count(row.connections)).right_aligned(),
        Line::from(rate(row.published_per_second)).right_aligned(),
        Line::from(rate(row.delivered_per_second)).right_aligned(),
        Line::from(time(row.delivered_within_ms)).right_aligned(),
        Line::from(count(row.lagging)).right_aligned(),
        Line::from(percent(row.cpu_percent)).right_aligned(),
        Line::from(row.memory_bytes.map_or_else(unknown, bytes)).right_aligned(),
        Line::from(percent(row.files_percent)).right_aligned(),
        Line::from(link).right_aligned(),
        Line::from(row.uptime_s.map_or_else(unknown, uptime)).right_aligned(),
    ]
}

fn event_table(events: &[EventRow]) -> Table<'static> {
    let line = |name: String, values: [String; 7]| {
        Cells::new([Line::from(name)].into_iter().chain(values.map(|value| Line::from(value).right_aligned())))
    };
    let mean = |timing: Option<Timing>| timing.map_or_else(|| "-".to_owned(), |timing| micros(timing.mean_us));
    let p99 = |timing: Option<Timing>| time(timing.map(|timing| timing.p99_ms));
    let rows = events.iter().map(|row| {
        let [received, sent, bytes] = [row.received, row.sent, row.bytes].map(short);
        let values = [received, sent, bytes, mean(row.ack), p99(row.ack), mean(row.handler), p99(row.handler)];
        line(printable(&row.event), values)
    });
    let titles = ["IN", "OUT", "BYTES", "ACK", "P99", "HANDLER", "P99"].map(str::to_owned);
    let widths = [Constraint::Max(30)].into_iter().chain([6, 6, 6, 7, 5, 8, 5].map(Constraint::Length));
    Table::new(rows, widths).header(line("EVENTS OF THE LAST MINUTE".to_owned(), titles).style(TITLE))
}

fn room_table(dashboard: &Dashboard) -> Table<'static> {
    let rows = dashboard
        .rooms
        .iter()
        .map(|(room, members)| Cells::new([Line::from(room.clone()), Line::from(short(*members)).right_aligned()]));
    let title =
        [Line::from(format!("LARGEST ROOMS OF {}", dashboard.namespace)), Line::from("MEMBERS").right_aligned()];
    Table::new(rows, [Constraint::Fill(1), Constraint::Length(7)]).header(Cells::new(title).style(TITLE))
}

fn slot_table(nodes: &[Row]) -> Table<'static> {
    let rows = nodes.iter().map(|row| {
        let slots = row.slots.map(|open| [open.owned, open.replica, open.syncing, open.single_copy]);
        let slots = slots.map_or_else(|| [(); 4].map(|()| unknown()), |slots| slots.map(|count| count.to_string()));
        let single = row.slots.is_some_and(|open| open.single_copy > 0) && nodes.len() > 2;
        let cells = [row.node.clone().into()].into_iter().chain(slots.map(|slots| Line::from(slots).right_aligned()));
        Cells::new(cells).style(if single { BAD } else { Style::new() })
    });
    let titles = ["OWNS", "COPIES", "SYNC", "AT RISK"].map(|title| Line::from(title).right_aligned());
    let header = [Line::from("SLOTS IN USE")].into_iter().chain(titles);
    let widths = [Constraint::Fill(1), Constraint::Length(5), Constraint::Length(6), Constraint::Length(5)];
    let widths = widths.into_iter().chain([Constraint::Length(7)]);
    Table::new(rows, widths).header(Cells::new(header).style(TITLE))
}

fn key_line(order: SortOrder, held: bool) -> Line<'static> {
    let order = match order {
        SortOrder::Node => "name",
        SortOrder::Connections => "connections",
        SortOrder::Deliveries => "deliveries",
    };
    let held = if held { "resume" } else { "pause" };
    Line::styled(format!("q quit   s sorted by {order}   space {held}"), QUIET)
}

/// Formats a count with a singular or plural noun.
fn counted(number: u64, what: &str) -> String {
    format!("{} {what}{}", short(number), if number == 1 { "" } else { "s" })
}

fn unknown() -> String {
    "?".to_owned()
}

/// Formats a number in at most five characters.
fn short(number: u64) -> String {
    match number {
        0..10_000 => number.to_string(),
        10_000..1_000_000 => format!("{}k", number / 1_000),
        1_000_000..10_000_000 => format!("{}.{}M", number / 1_000_000, number / 100_000 % 10),
        _ => format!("{}M", number / 1_000_000),
    }
}

fn rate(rate: Option<f64>) -> String {
    rate.map_or_else(unknown, |rate| short(rounded(rate)))
}

fn time(bound_ms: Option<u64>) -> String {
    match bound_ms {
        None => "-".to_owned(),
        Some(u64::MAX) => ">2s".to_owned(),
        Some(ms @ 0..1_000) => format!("{ms}ms"),
        Some(ms) => format!("{}s", ms / 1_000),
    }
}

fn micros(micros: u64) -> String {
    if micros < 10_000 {
        format!("{}.{}ms", micros / 1_000, micros / 100 % 10)
    } else {
        format!("{}ms", micros / 1_000)
    }
}

fn bytes(bytes: u64) -> String {
    match bytes >> 20 {
        mib @ 0..1_000 => format!("{mib}M"),
        mib => format!("{}G", mib >> 10),
    }
}

fn uptime(seconds: u64) -> String {
    match seconds {
        0..100 => format!("{seconds}s"),
        100..6_000 => format!("{}m", seconds / 60),
        6_000..172_800 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use ratatui::{Terminal, backend::TestBackend};
    use serde_json::json;

    use super::*;
    use crate::{api::MemberState, cli::top::snapshot::tests::sample, runtime::clock};

    fn drawn(dashboard: &Dashboard, keys: Option<bool>, (width, height): (u16, u16)) -> String {
        let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
        terminal.draw(|frame| frame.render_widget(Screen { dashboard, keys }, frame.area())).unwrap();
        text(terminal.backend().buffer())
    }

    #[test]
    fn a_healthy_cluster_fits_an_old_terminal() {
        let start = clock::now();
        let dashboard = Dashboard::new(Some(&sample(start, 1)), &sample(start, 2), SortOrder::Node);
        let screen = drawn(&dashboard, Some(false), (80, 16));
        let lines: Vec<&str> = screen.lines().collect();
        assert_eq!(lines[0], "3 nodes   38k connections   in 120/s   out 264k/s   99 % delivered within 1ms");
        assert_eq!(lines[1], "HEALTHY   safe to lose a node");
        let row: Vec<&str> = lines[4].split_whitespace().collect();
        assert_eq!(row, ["starling-0", "alive", "6412", "40", "44k", "1ms", "0", "41%", "512M", "32%", "-", "25h"]);
        let below: Vec<&str> = lines[9].split_whitespace().collect();
        assert_eq!(below, ["lobby", "1204", "starling-0", "12", "10", "0", "0"]);
        assert_eq!(lines[15], "q quit   s sorted by name   space pause");
    }

    #[test]
    fn problems_come_first_and_unknown_values_are_question_marks() {
        let start = clock::now();
        let mut now = sample(start, 2);
        now.status.cluster.members[2].state = MemberState::Suspect;
        (now.status.cluster.members[2].load, now.status.cluster.members[2].connections) = (None, None);
        now.status.cluster.links[1].state = LinkState::Down;
        let problem = |severity, text| json!({"kind": "any", "severity": severity, "node": "starling-2", "text": text});
        let problems = [
            problem("failure", "starling-2 is suspect"),
            problem("failure", "the link to starling-2 is down"),
            problem("warning", "no worker at starling-2"),
        ];
        now.status.problems = serde_json::from_value(json!(problems)).unwrap();
        let dashboard = Dashboard::new(Some(&sample(start, 1)), &now, SortOrder::Node);
        let screen = drawn(&dashboard, None, (80, 24));
        let lines: Vec<&str> = screen.lines().collect();
        assert_eq!(lines[1], "DEGRADED   starling-2 is suspect");
        assert_eq!(lines[2], "           the link to starling-2 is down");
        assert_eq!(lines[3], "WARNING   no worker at starling-2");
        assert_eq!(Vec::from_iter(dashboard.nodes.iter().map(|row| row.is_well)), [true, true, false]);
        let row = lines.iter().find(|line| line.starts_with("starling-2")).unwrap();
        assert_eq!(
            row.split_whitespace().collect::<Vec<_>>(),
            ["starling-2", "suspect", "?", "?", "?", "-", "?", "?", "?", "?", "down", "?"]
        );
    }

    #[test]
    fn in_a_wide_window_values_stay_close_to_their_names() {
        let dashboard = Dashboard::new(None, &sample(clock::now(), 0), SortOrder::Node);
        let screen = drawn(&dashboard, Some(false), (200, 30));
        let lines: Vec<&str> = screen.lines().collect();
        assert!(lines[3].starts_with("NODE       STATE     CONNS"), "{}", lines[3]);
        assert!(lines.iter().all(|line| line.len() <= 100), "{screen}");
        // With only one sample, the rates are unknown and no delivery time is shown.
        assert_eq!(lines[0], "3 nodes   38k connections   in ?/s   out ?/s");
    }

    #[test]
    fn in_a_narrow_window_names_stay_and_the_last_columns_go() {
        let dashboard = Dashboard::new(None, &sample(clock::now(), 0), SortOrder::Node);
        let screen = drawn(&dashboard, Some(false), (40, 30));
        let lines: Vec<&str> = screen.lines().collect();
        assert_eq!(lines[3], "NODE       STATE     CONNS  IN/s OUT/s");
        assert_eq!(lines[4].split_whitespace().collect::<Vec<_>>(), ["starling-0", "alive", "6412", "?", "?"]);
    }

    #[test]
    fn a_window_of_any_size_is_drawn() {
        let dashboard = Dashboard::new(None, &sample(clock::now(), 0), SortOrder::Node);
        for size in [(1, 1), (10, 3), (80, 5), (300, 100)] {
            drawn(&dashboard, Some(true), size);
        }
    }

    #[test]
    fn numbers_stay_short() {
        assert_eq!([9_999, 10_000, 999_999, 1_250_000, 31_000_000].map(short), ["9999", "10k", "999k", "1.2M", "31M"]);
        assert_eq!([99, 100, 7_200, 900_000].map(uptime), ["99s", "1m", "2h", "10d"]);
        assert_eq!([700 << 20, 3 << 30].map(bytes), ["700M", "3G"]);
        assert_eq!([420, 12_345].map(micros), ["0.4ms", "12ms"]);
    }
}
