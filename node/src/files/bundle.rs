//! Finds the folder with the worker packages that were installed with the program.

use std::path::{Path, PathBuf};

/// Its place below the folder that holds `bin`. In the image and the archives, it is beside the program instead.
pub(crate) const FOLDER: &str = "lib/starling";

/// `program` must be a real path, and not a symbolic link.
pub(crate) fn find(program: &Path) -> Option<PathBuf> {
    program.ancestors().skip(1).take(2).map(|folder| folder.join(FOLDER)).find(|found| found.is_dir())
}
