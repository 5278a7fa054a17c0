//! The file that `starling history import` reads twice: first to validate it, then to load it.
//!
//! A pipe can be read only once, so it is copied to a file without a name. The copy is on the data directory's file
//! system, which in a container is the only writable one.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, Read, Seek};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use anyhow::Context as _;

/// An export that can be read repeatedly.
pub(super) struct Input {
    file: File,
    name: String,
}

impl Input {
    /// Opens `path`, or standard input if it is `-`. `dir` is the data directory, which need not exist.
    pub(super) fn open(path: &Path, dir: &Path) -> anyhow::Result<Input> {
        if path == Path::new("-") {
            return Input::copy(io::stdin().lock(), "standard input".to_owned(), dir);
        }
        let name = path.display().to_string();
        let mut file = File::open(path).with_context(|| format!("cannot read {name}"))?;
        if file.rewind().is_ok() { Ok(Input { file, name }) } else { Input::copy(file, name, dir) }
    }

    fn copy(mut pipe: impl Read, name: String, dir: &Path) -> anyhow::Result<Input> {
        let folder = dir.ancestors().find(|folder| folder.is_dir()).unwrap_or(Path::new("."));
        let path = folder.join(format!(".import-{}", std::process::id()));
        let mut copy = || -> io::Result<File> {
            let mut file = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
            fs::remove_file(&path)?;
            io::copy(&mut pipe, &mut file)?;
            Ok(file)
        };
        let file = copy().with_context(|| format!("cannot copy {name} to {}", folder.display()))?;
        Ok(Input { file, name })
    }

    /// The name for error messages.
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Returns a reader at the first line.
    pub(super) fn read(&self) -> anyhow::Result<BufReader<&File>> {
        let mut reader = BufReader::new(&self.file);
        reader.rewind().with_context(|| format!("cannot read {}", self.name))?;
        Ok(reader)
    }
}
