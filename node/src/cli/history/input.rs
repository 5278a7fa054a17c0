//! The file that an import or a restore reads twice: first to validate it, then to load it.
//!
//! A pipe can be read only once, so it is copied to a file without a name. An import puts it on the data directory's
//! file system, which in a container is the only writable one.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, Read, Seek};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use anyhow::Context as _;

use crate::{
    cli::archive::{FileValidator, Line, Records, Totals},
    logging::terminal::printable,
};

/// An export that can be read repeatedly.
pub(super) struct Input {
    file: File,
    name: String,
}

impl Input {
    /// Opens `path`, or standard input if it is `-`. A pipe is copied to `dir`, which need not exist.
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

    /// Validates the file and visits each line. Returns the number of rooms and the totals.
    pub(super) fn each_line(
        &self,
        mut visit: impl FnMut(Line) -> anyhow::Result<()>,
    ) -> anyhow::Result<(usize, Totals)> {
        let in_file = |error| anyhow::anyhow!("{}, {error}", self.name);
        let mut reader = BufReader::new(&self.file);
        reader.rewind().with_context(|| format!("cannot read {}", self.name))?;
        let mut records = Records::new(reader).map_err(|error| anyhow::anyhow!("{} {error}", self.name))?;
        let mut validator = FileValidator::default();
        while let Some((number, text)) = records.read().map_err(in_file)? {
            let line = validator.handle_line(&text);
            visit(line.map_err(|reason| anyhow::anyhow!("{}, line {number} {}", self.name, printable(reason)))?)?;
        }
        validator.finish().map_err(|reason| anyhow::anyhow!("{}: {reason}", self.name))
    }
}
