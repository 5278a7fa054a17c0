//! Tails the `--marks` file. Users and scripts append lines to it during a run to annotate the timeline.

use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::PathBuf;

/// Maximum number of bytes per read; the next read continues from there.
const BYTES_MAX: u64 = 64 * 1024;

/// A file that is read as it grows. Content from before the run is skipped.
#[derive(Debug)]
pub(crate) struct MarkFile {
    path: PathBuf,
    position: u64,
}

impl MarkFile {
    /// Follows the file from its end; it need not exist yet.
    pub(crate) fn follow(path: PathBuf) -> MarkFile {
        let position = path.metadata().map_or(0, |file| file.len());
        MarkFile { path, position }
    }

    /// Returns the complete lines appended since the last call.
    pub(crate) fn read(&mut self) -> Vec<String> {
        let mut text = Vec::new();
        let read = File::open(&self.path).and_then(|mut file| {
            file.seek(SeekFrom::Start(self.position))?;
            file.take(BYTES_MAX).read_to_end(&mut text)
        });
        let Some(end) = memchr::memrchr(b'\n', &text).filter(|_| read.is_ok()) else { return Vec::new() };
        self.position += end as u64 + 1;
        let lines = String::from_utf8_lossy(&text[..end]).into_owned();
        lines.lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;

    #[test]
    fn new_complete_lines_are_read_exactly_once() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("marks");
        std::fs::write(&path, "old\n").unwrap();
        let mut marks = MarkFile::follow(path.clone());
        assert!(marks.read().is_empty());
        let mut file = std::fs::OpenOptions::new().append(true).open(&path).unwrap();
        file.write_all(b"node-1 killed\n\nnode-1 st").unwrap();
        assert_eq!(marks.read(), ["node-1 killed"]);
        file.write_all(b"arted\n").unwrap();
        assert_eq!(marks.read(), ["node-1 started"]);
        assert!(marks.read().is_empty());
    }

    #[test]
    fn a_file_that_comes_later_is_read_from_its_beginning() {
        let folder = tempfile::tempdir().unwrap();
        let mut marks = MarkFile::follow(folder.path().join("marks"));
        assert!(marks.read().is_empty());
        std::fs::write(folder.path().join("marks"), "first\n").unwrap();
        assert_eq!(marks.read(), ["first"]);
    }
}
