//! Suggests what an unknown `STARLING_` variable was meant to be.
//!
//! Invariant: a name that resembles nothing gets no hint, because applications and platforms can use the prefix too.

use super::{
    Code, Launch, Problem, Sources,
    key::{KEYS, Key, OTHER_NAMES},
};

/// What users set for clusters, commands and worker packages, without the prefix. These set no key by their name.
const KNOWN: [&str; 11] =
    ["API", "CLUSTER", "KEY", "NODES", "READY_PORT", "RECOVER", "RESUME", "SECRET", "SECRET_FILE", "URL", "ZONE"];
/// A shorter name that differs from a known one by a typing error is more probably another word.
const SHORTEST_TYPO: usize = 5;
const MOST_SUGGESTIONS: usize = 3;

/// The advice for a variable that sets no key; `None` if it does not look like a mistake.
pub(super) fn hint(name: &str) -> Option<String> {
    if name.strip_prefix("STARLING_").is_some_and(|rest| KNOWN.contains(&rest)) {
        return None;
    }
    if let Some(key) = resembled(name) {
        return Some(format!("did you mean {}, with two underscores?", key.variable()));
    }
    let meant = match letters(name).strip_prefix("starling")? {
        "config" | "configfile" => return Some("name the file with --config".to_owned()),
        "adapter" => "--adapter".to_owned(),
        word if word.starts_with("recover") => "--recover".to_owned(),
        word if word.starts_with("resume") => "--resume".to_owned(),
        "datadir" => "STARLING_STORE__DIR".to_owned(),
        "workers" => "--workers or STARLING_WORKERS__ENABLED".to_owned(),
        word => abbreviated(word).or_else(|| mistyped(word))?,
    };
    Some(format!("did you mean {meant}?"))
}

/// Warnings for `STARLING_RECOVER` and `STARLING_RESUME`, if the operator has set such a variable instead of passing
/// its flag.
pub(super) fn instead_of_flags(launch: &Launch, sources: &Sources) -> Vec<Problem> {
    let pairs = [("STARLING_RECOVER", "--recover", launch.recover), ("STARLING_RESUME", "--resume", launch.resume)];
    let mistaken = pairs.into_iter().filter(|(name, _, has_flag)| !has_flag && sources.variable(name).is_some());
    let warning = |name| Problem::new(Code::Ignored, format!("the node ignores the variable {name}"));
    mistaken.map(|(name, flag, _)| warning(name).hint(format!("pass {flag} to turn that on"))).collect()
}

/// The correct name of the environment variable for a configuration key, if `name` equals it apart from separators and
/// letter case.
pub(crate) fn variable_meant_by(name: &str) -> Option<String> {
    if name == "STARLING_ZONE" {
        return Some(name.to_owned());
    }
    let name = letters(name);
    let wanted = name.strip_prefix("starling")?;
    keys().find(|key| letters(key.path) == wanted).map(Key::variable)
}

/// An error if `name` is a configuration key's variable with the wrong separators or case. `None` if its value is
/// empty, or the environment `all` also has the correct spelling.
pub(super) fn misspelt(name: &str, value: &str, all: &[(String, String)]) -> Option<Problem> {
    let meant = variable_meant_by(name).filter(|meant| !value.is_empty() && all.iter().all(|(set, _)| set != meant))?;
    let problem = Problem::new(Code::UnknownKey, format!("the variable {name} sets no key"));
    Some(problem.hint(format!("rename it to {meant}")))
}

/// Finds the key whose variable equals `name` when separators and letter case are ignored.
pub(super) fn resembled(name: &str) -> Option<&'static Key> {
    let name = letters(name);
    let wanted = name.strip_prefix("starling")?;
    let renamed = OTHER_NAMES.iter().find(|(other, _)| letters(other) == wanted).map(|(_, path)| *path);
    keys().find(|key| letters(key.path) == wanted || Some(key.path) == renamed)
}

/// The variables of the keys of which `word` is the start or the end, such as a section or a key without its section.
fn abbreviated(word: &str) -> Option<String> {
    let is_part = |path: &str| {
        let mut halves = path.match_indices('.').flat_map(|(at, _)| [&path[..at], &path[at..]]);
        halves.any(|half| letters(half) == word)
    };
    let variables: Vec<_> = keys().filter(|key| is_part(key.path)).take(MOST_SUGGESTIONS).map(Key::variable).collect();
    (!variables.is_empty()).then(|| variables.join(" or "))
}

/// The variable from which `word` differs by at most one wrong, missing, extra or swapped letter.
fn mistyped(word: &str) -> Option<String> {
    let known = KNOWN.iter().map(|name| (letters(name), format!("STARLING_{name}")));
    let mut all = known.chain(keys().map(|key| (letters(key.path), key.variable())));
    let allowed = usize::from(word.len() >= SHORTEST_TYPO);
    all.find(|(name, _)| strsim::osa_distance(word, name) <= allowed).map(|(_, variable)| variable)
}

fn keys() -> impl Iterator<Item = &'static Key> {
    KEYS.iter().filter(|key| !key.repeats)
}

fn letters(text: &str) -> String {
    text.replace(['_', '.', '-', ' '], "").to_ascii_lowercase()
}
