//! Errors in the arguments or scenario of a run.

use std::net::SocketAddr;
use std::path::PathBuf;

use crate::scenario::ScenarioError;

/// Invalid arguments or scenario.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UsageError {
    #[error(transparent)]
    Scenario(#[from] ScenarioError),
    #[error("`{0}` is not a URL like http://127.0.0.1:3000 or https://chat.example.com")]
    Url(String),
    #[error("cannot use --ca {file}: {reason}")]
    Authorities { file: PathBuf, reason: String },
    /// A mistake in a journey or in its users' file.
    #[error("{file}: {reason}")]
    File { file: PathBuf, reason: String },
    #[error("cannot resolve `{0}`")]
    Resolve(String),
    #[error("{0} is not a loopback address; add --allow-remote if you are allowed to load-test it")]
    Remote(SocketAddr),
    #[error("{0}")]
    Invalid(&'static str),
    /// The connections exceed the open-file limit.
    #[error("{members} members do not fit in {procs} process(es) of {limit} open files each; use --procs {needed}")]
    Descriptors {
        /// Members at the peak.
        members: u32,
        /// The value of `--procs`.
        procs: u32,
        /// Hard limit of open files.
        limit: u64,
        /// Processes needed.
        needed: u32,
    },
    /// The connections exceed the available local ports.
    #[error(
        "{members} members exceed the {ports} that the local ports of one source address allow; use {needed} \
         addresses, such as --source-ips 127.0.0.2-127.0.0.{last}"
    )]
    Ports {
        /// Members at the peak.
        members: u32,
        /// The number of members that the local ports of one source address allow.
        ports: u32,
        /// The number of source addresses needed.
        needed: u32,
        /// Final octet of the last suggested address.
        last: u32,
    },
}
