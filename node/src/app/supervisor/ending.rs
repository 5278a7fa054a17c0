//! How an execution has ended, and what that means for the exit code of `starling`.

use std::{
    fmt, io,
    process::{ExitCode, ExitStatus},
};

/// Why an execution no longer runs.
pub(super) enum Ending {
    Exited(io::Result<ExitStatus>),
    /// The supervisor does not let it serve, for this reason.
    Refused(String),
}

impl Ending {
    /// The application's exit code if it is not zero. `starling start` then exits with the same code.
    pub(super) fn passed_code(&self) -> Option<u8> {
        let Ending::Exited(Ok(status)) = self else { return None };
        u8::try_from(status.code()?).ok().filter(|code| *code != 0)
    }
}

impl fmt::Display for Ending {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Ending::Exited(Ok(status)) => status.fmt(formatter),
            Ending::Exited(Err(error)) => error.fmt(formatter),
            Ending::Refused(reason) => reason.fmt(formatter),
        }
    }
}

/// The application has failed, and `starling` exits with its code.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct ApplicationExit {
    code: u8,
    message: String,
}

impl ApplicationExit {
    pub(super) fn new(code: u8, message: String) -> ApplicationExit {
        ApplicationExit { code, message }
    }

    pub(crate) fn code(&self) -> ExitCode {
        self.code.into()
    }
}
