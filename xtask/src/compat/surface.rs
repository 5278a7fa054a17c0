//! The public names of one version, their text form, and the comparison of two versions.
//!
//! A subject, such as `route POST /api/publish`, starts with its kind and has members, such as its fields. Each subject
//! is one line of text: `SUBJECT: MEMBER MEMBER`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Subjects and their members.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Surface(BTreeMap<String, BTreeSet<String>>);

impl Surface {
    pub(super) fn parse(text: &str) -> Surface {
        let mut surface = Surface::default();
        surface.add_lines(text);
        surface
    }

    pub(super) fn add_lines(&mut self, text: &str) {
        for line in text.lines() {
            let (subject, members) = line.split_once(": ").unwrap_or((line, ""));
            self.add(subject, members.split_whitespace());
        }
    }

    pub(super) fn add(&mut self, subject: &str, members: impl IntoIterator<Item = impl Into<String>>) {
        self.0.entry(subject.to_owned()).or_default().extend(members.into_iter().map(Into::into));
    }

    /// For each kind, the number of names, and those that `newer` lacks.
    pub(super) fn missing_in(&self, newer: &Surface) -> BTreeMap<&str, (usize, Vec<String>)> {
        let mut kinds: BTreeMap<&str, (usize, Vec<String>)> = BTreeMap::new();
        for (subject, members) in &self.0 {
            let (names, missing) = kinds.entry(subject.split(' ').next().unwrap_or(subject)).or_default();
            *names += 1 + members.len();
            match newer.0.get(subject) {
                Some(kept) => missing.extend(members.difference(kept).map(|member| format!("{subject}: {member}"))),
                None => missing.push(subject.clone()),
            }
        }
        kinds
    }
}

impl fmt::Display for Surface {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (subject, members) in &self.0 {
            write!(f, "{subject}{}", if members.is_empty() { "" } else { ":" })?;
            members.iter().try_for_each(|member| write!(f, " {member}"))?;
            writeln!(f)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RELEASED: &str = "metric up\nroute GET /a: x y\nroute GET /b: z\n";

    #[test]
    fn the_text_form_round_trips() {
        assert_eq!(Surface::parse(RELEASED).to_string(), RELEASED);
    }

    #[test]
    fn removed_subjects_and_members_are_reported_and_additions_are_not() {
        let (released, newer) = (Surface::parse(RELEASED), Surface::parse("metric up: l\nroute GET /a: w x\nkey k"));
        let missing = released.missing_in(&newer);
        assert_eq!(missing["metric"], (1, vec![]));
        assert_eq!(missing["route"], (5, vec!["route GET /a: y".to_owned(), "route GET /b".to_owned()]));
        assert_eq!(missing.len(), 2);
    }
}
