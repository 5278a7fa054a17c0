//! The JSON report of a run. The other report files and comparisons are derived from it.

use schemars::JsonSchema;
use serde::Serialize;

use super::{Verdict, conclusion};
use crate::clock;
use crate::coordinator::Run;
use crate::find::Found;
use crate::server::Metrics;
use crate::settings::Settings;
use crate::step::Step;
use crate::timeline::Timeline;

/// Options of the command line whose values may hold a secret.
const SECRET_OPTIONS: [&str; 1] = ["--auth"];

/// The report of a run. Fields may be added but are never renamed.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(title = "Report of loadtest")]
pub(crate) struct Document<'a> {
    tool: Tool,
    machine: Machine,
    /// Unix time of the report, in seconds.
    written_at: u64,
    /// The command line, with secrets redacted.
    command: Vec<String>,
    parameters: &'a Settings,
    verdict: Verdict,
    /// The verdict in a sentence.
    conclusion: String,
    exit_code: u8,
    /// The result of `find`; null for other commands.
    found: Option<&'a Found>,
    steps: &'a [Step],
    /// The servers' `/metrics`: the increase of each counter and the last value of each gauge.
    server_metrics: &'a Metrics,
    timeline: &'a Timeline,
}

#[derive(Debug, Serialize, JsonSchema)]
struct Tool {
    name: &'static str,
    version: &'static str,
    build: &'static str,
}

/// The machine that ran the test, which is needed to interpret absolute results.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Machine {
    pub(crate) cores: usize,
    pub(crate) memory_bytes: u64,
    pub(crate) kernel: String,
    pub(crate) processor: String,
}

impl<'a> Document<'a> {
    /// The document of `run`.
    pub(crate) fn new(
        settings: &'a Settings,
        run: &'a Run,
        found: Option<&'a Found>,
        verdict: Verdict,
    ) -> Document<'a> {
        let build = if cfg!(debug_assertions) { "debug" } else { "release" };
        Document {
            tool: Tool { name: env!("CARGO_PKG_NAME"), version: env!("CARGO_PKG_VERSION"), build },
            machine: machine(),
            written_at: clock::unix_seconds(),
            command: without_secrets(std::env::args()),
            parameters: settings,
            verdict,
            conclusion: conclusion(run, found, verdict),
            exit_code: verdict.code(),
            found,
            steps: &run.steps,
            server_metrics: &run.metrics,
            timeline: &run.timeline,
        }
    }
}

fn without_secrets(arguments: impl Iterator<Item = String>) -> Vec<String> {
    let mut hide_next = false;
    let shown = arguments.enumerate().map(|(index, argument)| {
        let hidden = std::mem::take(&mut hide_next);
        hide_next = SECRET_OPTIONS.contains(&argument.as_str());
        let option =
            argument.split_once('=').map(|(option, _)| option).filter(|option| SECRET_OPTIONS.contains(option));
        match option {
            _ if index == 0 => env!("CARGO_PKG_NAME").to_owned(),
            _ if hidden => "…".to_owned(),
            Some(option) => format!("{option}=…"),
            None => argument,
        }
    });
    shown.collect()
}

/// Describes this machine. Values that cannot be read are empty or zero.
pub(crate) fn machine() -> Machine {
    let field = |path: &str, name: &str| {
        let text = std::fs::read_to_string(path).unwrap_or_default();
        let line = text.lines().find(|line| line.starts_with(name)).unwrap_or_default();
        line.split_once(':').map(|(_, value)| value.trim().to_owned()).unwrap_or_default()
    };
    let memory = field("/proc/meminfo", "MemTotal");
    let kilobytes = memory.split_whitespace().next().and_then(|number| number.parse::<u64>().ok());
    Machine {
        cores: std::thread::available_parallelism().map_or(1, usize::from),
        memory_bytes: kilobytes.unwrap_or(0) * 1024,
        kernel: rustix::system::uname().release().to_string_lossy().into_owned(),
        processor: field("/proc/cpuinfo", "model name"),
    }
}

/// The JSON Schema of the document.
pub(crate) fn schema() -> String {
    let schema = schemars::schema_for!(Document<'static>);
    serde_json::to_string_pretty(&schema).unwrap_or_default() + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_on_the_command_line_is_not_in_the_report() {
        let line = "/x/loadtest run chat --auth {\"token\":\"s\"} --auth={\"token\":\"s\"} --rate 5";
        let shown = without_secrets(line.split(' ').map(str::to_owned)).join(" ");
        assert_eq!(shown, "loadtest run chat --auth … --auth=… --rate 5");
    }

    #[test]
    fn the_schema_in_the_documentation_is_the_one_of_this_build() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/loadtest.schema.json");
        let written = std::fs::read_to_string(path).unwrap_or_default();
        assert!(written == schema(), "regenerate it: loadtest schema > docs/reference/loadtest.schema.json");
    }
}
