//! `starling config`: check, show, init and env.
//!
//! Invariants: no subcommand starts a node, and `init` never overwrites a file.

use std::fs::OpenOptions;
use std::io::Write;
use std::path::Path;

use super::{ConfigCommand, Exit, ServeArgs, fail, print_error, print_line, report, sources, start};
use crate::config::{self, NodeConfig, Problem};

type Loaded = Result<NodeConfig, Vec<Problem>>;

pub(super) fn run(command: &ConfigCommand, overrides: &str) -> Exit {
    match command {
        ConfigCommand::Check { json, start, serve } => check(*json, load(*start, serve, overrides)),
        ConfigCommand::Show { origin, json, start, serve } => show(*origin, *json, load(*start, serve, overrides)),
        ConfigCommand::Init { file: Some(path) } => create(path),
        ConfigCommand::Init { file: None } => {
            print_line(config::example().trim_end());
            Exit::Ok
        }
        ConfigCommand::Env { json: true } => {
            print_line(config::environment_json());
            Exit::Ok
        }
        ConfigCommand::Env { json: false } => {
            print_line(config::environment().trim_end());
            Exit::Ok
        }
    }
}

fn load(is_for_start: bool, arguments: &ServeArgs, overrides: &str) -> Loaded {
    if is_for_start {
        return start::plan(arguments, overrides);
    }
    let mut loaded = sources::load(arguments, overrides);
    if let Err(problems) = &mut loaded
        && let (Some(last), Ok(_)) = (problems.last_mut(), start::plan(arguments, overrides))
    {
        let hint = last.hint.take().map(|hint| format!("{hint}; ")).unwrap_or_default();
        last.hint = Some(format!("{hint}if these settings are for `starling start`, add --start"));
    }
    loaded
}

fn check(json: bool, loaded: Loaded) -> Exit {
    let (exit, problems) = match loaded {
        Ok(loaded) => (Exit::Ok, loaded.warnings),
        Err(problems) => (Exit::BadConfig, problems),
    };
    if json {
        let problems: Vec<_> = problems.iter().map(Problem::to_json).collect();
        print_line(serde_json::json!({ "good": exit == Exit::Ok, "problems": problems }));
    } else {
        problems.iter().for_each(print_error);
        if exit == Exit::Ok {
            print_line("the configuration is good");
        }
    }
    exit
}

fn show(origin: bool, json: bool, loaded: Loaded) -> Exit {
    let loaded = match loaded {
        Ok(loaded) => loaded,
        Err(problems) => return report(&problems),
    };
    loaded.warnings.iter().for_each(print_error);
    if json {
        print_line(loaded.show_json());
    } else {
        print_line(loaded.show(origin).trim_end());
    }
    Exit::Ok
}

fn create(path: &Path) -> Exit {
    let created = OpenOptions::new().write(true).create_new(true).open(path);
    match created.and_then(|mut file| file.write_all(config::example().as_bytes())) {
        Ok(()) => {
            print_line(format_args!("wrote {}", path.display()));
            Exit::Ok
        }
        Err(error) => fail(format_args!("cannot create {}: {error}", path.display())),
    }
}
