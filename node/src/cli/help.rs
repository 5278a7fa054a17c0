//! The help of `starling` itself, which lists the commands in groups. clap has headings only for flags.

use std::fmt::Write as _;

use clap::Command;

/// Each heading with its commands, the everyday ones first.
const GROUPS: [(&str, &[&str]); 5] = [
    ("Everyday commands", &["start", "check", "restart", "reload", "status", "console", "trace"]),
    ("Commands for rooms and clients", &["top", "rooms", "sockets", "tap", "publish", "explain", "token"]),
    ("Commands for operators", &["config", "doctor", "history", "drain", "rebalance", "bootstrap"]),
    ("Commands that run nodes in other ways", &["dev", "serve"]),
    ("Other commands", &["copy", "completions", "version"]),
];

/// Replaces the list of commands in the program's help.
pub(super) fn grouped(program: Command) -> Command {
    let (header, literal) = (*program.get_styles().get_header(), *program.get_styles().get_literal());
    let width = program.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or(0);
    let mut template = String::from("{about}\n\n{usage-heading} {usage}\n");
    for (heading, names) in GROUPS {
        let _ = writeln!(template, "\n{header}{heading}:{header:#}");
        for command in names.iter().filter_map(|name| program.find_subcommand(name)) {
            let about = command.get_about().cloned().unwrap_or_default();
            let _ = writeln!(template, "  {literal}{:width$}{literal:#}  {about}", command.get_name());
        }
    }
    let _ = writeln!(template, "\n`starling help COMMAND` describes a command and its options.");
    let _ = write!(template, "\n{header}Options without a command, as for `serve`:{header:#}\n{{options}}");
    program.help_template(template).override_usage("starling <COMMAND>\n       starling [OPTIONS]")
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn the_help_lists_every_command_once_and_start_first() {
        let help = grouped(Cli::command()).render_help().to_string();
        let entries = help.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
        let mut listed: Vec<_> = entries.filter(|name| name.starts_with(char::is_alphabetic)).collect();
        assert_eq!(listed[0], "start");
        let program = Cli::command();
        let mut defined: Vec<_> = program.get_subcommands().map(Command::get_name).collect();
        listed.sort_unstable();
        defined.sort_unstable();
        assert_eq!(listed, defined);
    }
}
