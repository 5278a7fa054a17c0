//! The file that an export or a backup writes.
//!
//! Invariant: the file is complete or absent. It is written under a temporary name and then renamed.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Seek, SeekFrom, Write};
use std::os::{fd::AsFd, unix::fs::OpenOptionsExt};
use std::path::{Path, PathBuf};

use anyhow::Context as _;

use crate::{
    cli::archive::{Header, Line, Totals},
    files::durable::sync_parent,
    runtime::clock,
    state::tombstones::Deletions,
};

const BUFFER_BYTES: usize = 256 << 10;

/// A history file in progress.
pub(super) struct Output {
    writer: BufWriter<File>,
    /// The temporary and the final name; `None` for standard output, and once the file has its final name.
    names: Option<(PathBuf, PathBuf)>,
    written: Written,
}

/// How much of a file has been written.
#[derive(Clone, Copy, Default)]
pub(super) struct Written {
    pub(super) bytes: u64,
    pub(super) totals: Totals,
}

impl Output {
    /// Begins the file at `path`, or on standard output.
    pub(super) fn create(path: Option<&Path>) -> anyhow::Result<Output> {
        let names = path.map(|path| (path.with_added_extension("part"), path.to_owned()));
        let file = match &names {
            Some((part, path)) => {
                anyhow::ensure!(!path.exists(), "{} exists: it is left alone", path.display());
                // Only the file's owner may read it, because it holds users' messages.
                let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(part);
                let file = file.with_context(|| format!("cannot create {}", part.display()))?;
                let is_in_use = matches!(file.try_lock(), Err(fs::TryLockError::WouldBlock));
                anyhow::ensure!(!is_in_use, "another process is writing {}", path.display());
                file.set_len(0)?;
                file
            }
            None => io::stdout().as_fd().try_clone_to_owned()?.into(),
        };
        Ok(Output { writer: BufWriter::with_capacity(BUFFER_BYTES, file), names, written: Written::default() })
    }

    pub(super) fn put_header(&mut self, clean: bool) -> anyhow::Result<()> {
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        self.put(&Line::Header(Header::new(host, clock::wall_ms(), clean)))
    }

    pub(super) fn put(&mut self, line: &Line) -> anyhow::Result<()> {
        let text = line.text().context("a message is of another version: export with the version that wrote it")?;
        self.written.bytes += text.len() as u64 + 1;
        self.written.totals.slots += u64::from(matches!(line, Line::Slot { .. }));
        self.written.totals.messages += u64::from(matches!(line, Line::Message(_)));
        writeln!(self.writer, "{text}").context("cannot write the file")
    }

    pub(super) fn written(&self) -> Written {
        self.written
    }

    /// Discards what was written after an earlier state.
    pub(super) fn rewind(&mut self, to: Written) -> anyhow::Result<()> {
        if to.bytes < self.written.bytes {
            anyhow::ensure!(
                self.names.is_some(),
                "a merge moved messages that were already written: run the command again"
            );
            self.writer.seek(SeekFrom::Start(to.bytes))?;
            self.writer.get_ref().set_len(to.bytes)?;
            self.written = to;
        }
        Ok(())
    }

    /// Writes the end line, and gives the file its name.
    pub(super) fn finish(mut self, deletions: Deletions) -> anyhow::Result<Written> {
        self.put(&Line::End(self.written.totals, deletions))?;
        self.writer.flush().context("cannot write the file")?;
        if let Some((part, path)) = &self.names {
            self.writer.get_ref().sync_all()?;
            fs::rename(part, path)?;
            sync_parent(path)
                .with_context(|| format!("{} was written, but may not survive a crash", path.display()))?;
            self.names = None;
        }
        Ok(self.written)
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        if let Some((part, _)) = &self.names {
            // The caller reports the original error, not a failed cleanup.
            let _ = fs::remove_file(part);
        }
    }
}
