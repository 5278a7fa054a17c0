//! Reports of a run: text, JSON, the files derived from the JSON, and the output of `compare` and `plan`.

mod causes;
pub(crate) mod compare;
mod figures;
mod files;
mod journey;
mod json;
mod losses;
mod preview;
mod text;

pub(crate) use files::{JsonReport, write, write_all};
pub(crate) use json::{Document, schema};
pub(crate) use preview::preview;
pub(crate) use text::{heading, report, second_line, step_line};
