//! Converts dates between msgpack and JSON.
//!
//! In JSON a date is ISO 8601 text, as from `JSON.stringify`. A *marked* date has its final `Z` written as an escape, which
//! no encoder does by itself. Readers of JSON get the same text, and the conversion to msgpack restores the date.

/// The last characters of a JSON string that stands for a msgpack date: an escaped `Z` and the closing quote. The case
/// of the hex digit records which msgpack extension the date came from.
const NOTEPACK_END: &str = r#"\u005a""#;
const TIMESTAMP_END: &str = r#"\u005A""#;
const NANOS_PER_MILLI: u32 = 1_000_000;
/// The maximum distance of a JavaScript date from 1970, in milliseconds.
const MILLISECONDS_MAX: i64 = 8_640_000_000_000_000;
const DAY: i64 = 86_400_000;
/// The number of days in the 400-year cycle of the Gregorian calendar.
const DAYS_400: i64 = 146_097;

/// How a msgpack date is written in JSON: as plain ISO 8601 text, or `Marked` with an escaped final `Z` so that it can
/// be converted back to a date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::socketio) enum Dates {
    Text,
    Marked,
}

/// A date in one of msgpack's two extensions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Date {
    /// Milliseconds since 1970, as notepack 2.2 writes them.
    Notepack(i64),
    /// The standard timestamp extension of the msgpack specification.
    Timestamp { seconds: i64, nanoseconds: u32 },
}

impl Date {
    /// The date as a JSON string, or `None` outside JavaScript's range. `Dates::Marked` keeps the nanoseconds, and
    /// `Dates::Text` only the milliseconds.
    pub(super) fn to_json(self, form: Dates) -> Option<String> {
        let (milliseconds, rest, end) = match self {
            Date::Notepack(milliseconds) => (milliseconds, 0, NOTEPACK_END),
            Date::Timestamp { seconds, nanoseconds } => {
                let milliseconds = seconds.saturating_mul(1_000).saturating_add((nanoseconds / NANOS_PER_MILLI).into());
                (milliseconds, nanoseconds % NANOS_PER_MILLI, TIMESTAMP_END)
            }
        };
        let text = iso(milliseconds)?;
        Some(match (form, text.trim_end_matches('Z')) {
            (Dates::Text, _) => format!("\"{text}\""),
            (Dates::Marked, start) if rest == 0 => format!("\"{start}{end}"),
            (Dates::Marked, start) => format!("\"{start}{rest:06}{end}"),
        })
    }

    /// Parses a JSON string that `to_json` has written with `Dates::Marked`. `None` for any other string.
    pub(super) fn from_json(json: &str) -> Option<Date> {
        let text = json.strip_suffix(NOTEPACK_END).or_else(|| json.strip_suffix(TIMESTAMP_END))?;
        let (day, time) = text.strip_prefix('"')?.split_once('T')?;
        let (time, fraction) = time.split_once('.')?;
        let numbers = day.rsplitn(3, '-').chain(time.split(':')).map(|part| part.parse::<i32>().ok().map(i64::from));
        let [day, month, year, hour, minute, second] = numbers.collect::<Option<Vec<_>>>()?[..] else { return None };
        let seconds = ((days(year, month, day) * 24 + hour) * 60 + minute) * 60 + second;
        let nanoseconds: u32 = format!("{fraction:0<9}").parse().ok()?;
        let date = if json.ends_with(TIMESTAMP_END) {
            Date::Timestamp { seconds, nanoseconds }
        } else {
            Date::Notepack(seconds.checked_mul(1_000)?.checked_add((nanoseconds / NANOS_PER_MILLI).into())?)
        };
        // Format the date again and compare, to refuse a field that is out of range or has the wrong number of digits.
        (date.to_json(Dates::Marked)? == json).then_some(date)
    }
}

/// Formats a Unix time like `2026-11-24T22:40:00.000Z`. Years outside 0 to 9999 have a sign and six digits.
pub(super) fn iso(milliseconds: i64) -> Option<String> {
    if !(-MILLISECONDS_MAX..=MILLISECONDS_MAX).contains(&milliseconds) {
        return None;
    }
    let (year, month, day) = civil(milliseconds.div_euclid(DAY));
    let in_day = milliseconds.rem_euclid(DAY);
    let (hour, minute) = (in_day / 3_600_000, in_day / 60_000 % 60);
    let (second, fraction) = (in_day / 1000 % 60, in_day % 1000);
    let year = if (0..=9999).contains(&year) { format!("{year:04}") } else { format!("{year:+07}") };
    Some(format!("{year}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{fraction:03}Z"))
}

/// Converts days since 1970-01-01 to year, month and day. Years are counted from March internally, so that a leap day
/// is the last day of its year.
fn civil(days: i64) -> (i64, i64, i64) {
    // The number of days from 0000-03-01 to 1970-01-01.
    let days = days + 719_468;
    let (cycle, in_cycle) = (days.div_euclid(DAYS_400), days.rem_euclid(DAYS_400));
    // Every fourth year is a leap year, except for three of the four century years in a cycle.
    let year = (in_cycle - in_cycle / 1460 + in_cycle / 36_524 - in_cycle / (DAYS_400 - 1)) / 365;
    let in_year = in_cycle - (365 * year + year / 4 - year / 100);
    // From March on, every five months have 153 days.
    let month = (5 * in_year + 2) / 153;
    let day = in_year - (153 * month + 2) / 5 + 1;
    let (month, next) = if month < 10 { (month + 3, 0) } else { (month - 9, 1) };
    (cycle * 400 + year + next, month, day)
}

/// Converts year, month and day to days since 1970-01-01. It is the inverse of [`civil`].
fn days(year: i64, month: i64, day: i64) -> i64 {
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let (cycle, year) = (year.div_euclid(400), year.rem_euclid(400));
    cycle * DAYS_400 + 365 * year + year / 4 - year / 100 + (153 * month + 2) / 5 + day - 1 - 719_468
}
