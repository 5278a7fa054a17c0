//! Lists the commands and flags of `starling` and `loadtest`, and the environment variables of a node.

use super::surface::Surface;
use crate::run;
use anyhow::Result;
use std::path::Path;

pub(super) fn add(binaries: &Path, surface: &mut Surface) -> Result<()> {
    for program in ["starling", "loadtest"] {
        add_command(binaries, &[program], surface)?;
    }
    let variables = run::output(run::command(binaries.join("starling")).args(["config", "env"]))?;
    let lines = variables.lines().map(|line| line.trim_start_matches("# "));
    let names = lines.filter(|line| line.starts_with("STARLING_")).filter_map(|line| Some(line.split_once('=')?.0));
    surface.add("key variables", names);
    Ok(())
}

/// Adds the command that `words` name, and its subcommands.
fn add_command(binaries: &Path, words: &[&str], surface: &mut Surface) -> Result<()> {
    let help = run::output(run::command(binaries.join(words[0])).args(&words[1..]).arg("-h"))?;
    let names = names(&help);
    for subcommand in names.iter().filter(|name| !name.starts_with('-')) {
        add_command(binaries, &[words, &[subcommand]].concat(), surface)?;
    }
    surface.add(&format!("flag {}", words.join(" ")), names);
    Ok(())
}

/// The subcommands and flags in a short help text.
fn names(help: &str) -> Vec<&str> {
    let mut names = Vec::new();
    for section in help.split("\n\n") {
        let has_commands = section.lines().next().is_some_and(|heading| heading.to_lowercase().contains("commands"));
        // An entry is indented by two spaces, or by six if its flag has no short form.
        for entry in section.lines().filter_map(|line| line.strip_prefix("      ").or(line.strip_prefix("  "))) {
            let words = entry.split("  ").next().unwrap_or(entry).split([' ', ',', '[', '.']);
            if entry.starts_with('-') {
                names.extend(words.filter(|word| word.starts_with('-')));
            } else if has_commands {
                names.extend(words.take(1).filter(|word| !["", "help"].contains(word)));
            }
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_come_from_the_entries_and_not_from_their_descriptions() {
        let help = "Usage: x\n       x <COMMAND>\n\nCommands:\n  serve  Run\n  help   Print\n\nArguments:\n  <USER>  Name\n\n\
            Options:\n      --log <FORMAT>  Like --other\n      --binary[=<BOOL>]\n          --not this\n  -h, --help  Print";
        assert_eq!(names(help), ["serve", "--log", "--binary", "-h", "--help"]);
    }
}
