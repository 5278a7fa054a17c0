//! Describes the machine that runs the load generator.

use schemars::JsonSchema;
use serde::Serialize;

/// The machine that ran the test, which is needed to interpret absolute results.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Machine {
    pub(crate) cores: usize,
    pub(crate) memory_bytes: u64,
    pub(crate) kernel: String,
    pub(crate) processor: String,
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
