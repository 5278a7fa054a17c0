//! The schema number, which every version reads from the sled database at the top of `history/`.
//!
//! In schemas up to 3 that database holds the whole history. In later schemas it holds only the number, which makes
//! older versions refuse the store and leave it unchanged.
//!
//! sled pads its file to half a megabyte when it reopens it. To avoid that, the file `schema` holds a checksum of the
//! database, and the database is opened only if the checksum does not match.

use std::{fs, path::Path};

use crate::{
    codec::checksum,
    error::Fault,
    fsutil,
    sled_engine::{Database, MAIN_FILE, Options, SETTINGS_FILE},
};

/// The version of the layout on disk.
pub(crate) const SCHEMA: u64 = 4;
/// The oldest version that can be migrated.
const SCHEMA_MIN: u64 = 2;

pub(crate) const TREE: &str = "meta";
pub(crate) const KEY: &[u8] = b"schema";
const STAMP_FILE: &str = "schema";

/// Whether `root` is known to be of the current schema without opening its database.
pub(crate) fn is_stamped(root: &Path) -> bool {
    fs::read_to_string(root.join(STAMP_FILE)).is_ok_and(|found| stamp_of(root).is_ok_and(|stamp| found == stamp))
}

/// Whether the checksum file names the current schema, whatever the state of the database.
pub(crate) fn was_stamped(root: &Path) -> Result<bool, Fault> {
    let file = root.join(STAMP_FILE);
    Ok(file.try_exists()? && fs::read(file)?.starts_with(format!("{SCHEMA} ").as_bytes()))
}

/// The schema of a database; `None` if it has never been written to.
pub(crate) fn read(db: &Database) -> Result<Option<u64>, Fault> {
    let mut found = None;
    db.scan(TREE, KEY, &mut |key, value| {
        found = (key == KEY).then(|| <[u8; 8]>::try_from(value).map_or(0, u64::from_be_bytes));
        Ok(std::ops::ControlFlow::Break(()))
    })?;
    match found {
        Some(found) if found > SCHEMA => Err(Fault::Schema { found, supported: SCHEMA }),
        Some(found) if found < SCHEMA_MIN => Err(Fault::Damaged(format!("schema {found} is older than {SCHEMA_MIN}"))),
        found => Ok(found),
    }
}

/// Marks the new directory `root` as a store of the current schema.
pub(crate) fn create(root: &Path, options: Options) -> Result<(), Fault> {
    let db = Database::open(root, options)?;
    db.insert(TREE, &[(KEY, &SCHEMA.to_be_bytes())])?;
    db.close()?;
    [MAIN_FILE, SETTINGS_FILE].iter().try_for_each(|name| fsutil::sync(&root.join(name)))?;
    stamp(root)
}

/// Writes the checksum file which records that the closed database in `root` has the current schema.
pub(crate) fn stamp(root: &Path) -> Result<(), Fault> {
    Ok(fs::write(root.join(STAMP_FILE), stamp_of(root)?)?)
}

fn stamp_of(root: &Path) -> std::io::Result<String> {
    let (main, settings) = (fs::read(root.join(MAIN_FILE))?, fs::read(root.join(SETTINGS_FILE))?);
    Ok(format!("{SCHEMA} {:08x}\n", checksum(0, &[&main, &settings])))
}
