//! Test cases for table-driven tests against a running node.

use std::sync::Arc;

use super::node::Node;

/// The result of a test case. An error describes the unexpected behaviour.
pub(crate) type Outcome = Result<(), String>;

/// One test case. `run` sends the bad input and checks the response.
#[derive(Clone)]
pub(crate) struct Row {
    pub(crate) name: String,
    pub(crate) run: Arc<dyn Fn(&Node) -> Outcome + Send + Sync>,
}

impl Row {
    pub(crate) fn new(name: &str, run: impl Fn(&Node) -> Outcome + Send + Sync + 'static) -> Row {
        Row { name: name.to_owned(), run: Arc::new(run) }
    }
}

/// Fails a test case with the expected and the actual value.
pub(crate) fn unexpected<T>(wanted: impl std::fmt::Debug, seen: impl std::fmt::Debug) -> Result<T, String> {
    Err(format!("wanted {wanted:?}, saw {seen:?}"))
}
