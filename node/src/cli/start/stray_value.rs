//! Detects a value given to a flag that takes none, which would be run as the application's command. An example is
//! `true` in `start --balance true -- node server.js`.
//!
//! The `--` before the command is optional, and a command may have its own, as in `start --recover npm start -- -p 80`.
//!
//! Invariant: a command that follows `--` is never refused.

use std::{env, ffi::OsString, path::Path};

use crate::config::{Code, Problem};

/// Values that users mistakenly write after a flag that takes none. Some, such as `true`, are also the names of
/// programs.
const SWITCH_VALUES: [&str; 8] = ["true", "false", "yes", "no", "on", "off", "1", "0"];

/// Fails if the first word of the application's `command` seems to be a surplus value of the preceding flag, as in
/// `--balance true`.
pub(super) fn check(command: &[OsString]) -> Result<(), Problem> {
    let words = Vec::from_iter(env::args_os());
    let before = &words[..words.len().saturating_sub(command.len())];
    let flag = before.iter().filter_map(|word| word.to_str()).rfind(|word| word.starts_with("--"));
    let (Some(flag), Some(first)) = (flag.filter(|flag| *flag != "--"), command.first()) else { return Ok(()) };
    let is_switch_value = SWITCH_VALUES.iter().any(|value| first.eq_ignore_ascii_case(value));
    let is_stray = is_switch_value || (command.iter().any(|word| word == "--") && !is_program(Path::new(first)));
    if !is_stray {
        return Ok(());
    }
    let hint = if before.last().is_some_and(|last| last == flag) && !flag.contains('=') {
        format!("{flag} takes no value: write it alone to turn it on, or leave it out")
    } else {
        "a flag takes one value: quote a value with spaces, or repeat the flag for several".to_owned()
    };
    let message = format!("\"{}\" after {flag} would be run as the application's command", first.display());
    Err(Problem::new(Code::Value, message).hint(hint))
}

fn is_program(name: &Path) -> bool {
    let is_path = name.components().count() > 1;
    is_path || env::var_os("PATH").is_none_or(|path| env::split_paths(&path).any(|folder| folder.join(name).is_file()))
}
