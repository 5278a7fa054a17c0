//! Finds what keeps an application from running twice: a second port, or an exclusive lock.
//!
//! A second copy often logs such an error and goes on, and after the reload no process would have the port.
//!
//! A port in the range that the system assigns may have been requested as port 0. It counts only if the old process has
//! had it since its start, and the new one opens none in its place.

use std::{collections::BTreeSet, path::PathBuf};

use socket2::Type;

use super::{group::Processes, workers::Workers};
use crate::platform::{self, OpenFile};

/// Node.js works without its inspector.
pub(super) const INSPECTOR_PORT: u16 = 9_229;

/// What the processes of an execution hold, apart from the port of their pages.
#[derive(Default)]
pub(super) struct Holdings {
    fixed_ports: BTreeSet<u16>,
    assignable_ports: BTreeSet<u16>,
    locks: BTreeSet<PathBuf>,
    has_shared_port: bool,
}

impl Holdings {
    pub(super) async fn of(processes: Processes, workers: &Workers<'_>) -> Holdings {
        let pages: Vec<u16> = workers.links().iter().filter_map(|link| Some(link.http_address()?.port())).collect();
        processes.inspect(move |pids| Holdings::read(pids, &pages)).await
    }

    fn read(pids: &[u32], pages: &[u16]) -> Holdings {
        let (mut holdings, Some(assignable)) = (Holdings::default(), platform::ephemeral_ports()) else {
            return Holdings::default();
        };
        for file in platform::open_files(pids) {
            match file {
                OpenFile::Socket(address, kind) => match address.port() {
                    port if port == INSPECTOR_PORT || pages.contains(&port) => {}
                    port if assignable.contains(&port) => {
                        holdings.assignable_ports.extend((kind == Type::STREAM).then_some(port));
                    }
                    port => _ = holdings.fixed_ports.insert(port),
                },
                OpenFile::SharedListener(_) => holdings.has_shared_port = true,
                OpenFile::Locked(path) => {
                    // No other process opens a file that is deleted, or is named after this one.
                    let name = path.file_name().unwrap_or_default().to_string_lossy();
                    let mut numbers = name.split(|c: char| !c.is_ascii_digit()).flat_map(str::parse);
                    if path.exists() && !numbers.any(|number| pids.contains(&number)) {
                        holdings.locks.insert(path);
                    }
                }
            }
        }
        holdings
    }

    pub(super) fn has_port(&self) -> bool {
        self.has_shared_port || !self.fixed_ports.is_empty() || !self.assignable_ports.is_empty()
    }

    /// Keeps what `other` has too.
    pub(super) fn intersect(&mut self, other: &Holdings) {
        self.fixed_ports.retain(|port| other.fixed_ports.contains(port));
        self.assignable_ports.retain(|port| other.assignable_ports.contains(port));
        self.locks.retain(|path| other.locks.contains(path));
    }

    /// Describes what a second copy cannot get. An application with several `processes` shares its locks already.
    pub(super) fn conflict(&self, processes: u16) -> Option<String> {
        let lock = self.locks.first().filter(|_| processes == 1);
        let lock = lock.map(|path| format!("it holds an exclusive lock on {}", path.display()));
        self.fixed_ports.first().map(second_port).or(lock)
    }

    /// Describes a port for which `new` has no counterpart.
    pub(super) fn missing_in(&self, new: &Holdings) -> Option<String> {
        let (old, new) = (&self.assignable_ports, &new.assignable_ports);
        old.difference(new).next().filter(|_| new.len() < old.len()).map(second_port)
    }
}

fn second_port(port: &u16) -> String {
    format!("it also listens on port {port}")
}
