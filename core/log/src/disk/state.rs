//! Whether a log directory is running, stopping or has failed.
//!
//! ```text
//! Running -> Stopping -> Failed
//! Running -> Failed
//! ```
//!
//! A shutdown stops all directories in one step. A failure affects one, and is final.

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum DirectoryState {
    /// It starts or serves. Any work may begin.
    Running,
    /// It finishes the work in progress, and begins only what a clean shutdown needs.
    Stopping,
    /// It is never written again, because a failed sync may have dropped data.
    Failed {
        message: String,
        /// The shutdown has begun, before or after the failure. That matters because the logs go
        /// offline in chunks, so some may still be serving.
        is_stopping: bool,
    },
}

impl DirectoryState {
    pub fn stop(&mut self) {
        match self {
            DirectoryState::Running | DirectoryState::Stopping => *self = DirectoryState::Stopping,
            DirectoryState::Failed { is_stopping, .. } => *is_stopping = true,
        }
    }

    pub fn fail(&mut self, message: String) {
        assert!(self.failure().is_none(), "a second failure: {message}");
        *self = DirectoryState::Failed {
            message,
            is_stopping: self.is_stopping(),
        };
    }

    pub fn is_stopping(&self) -> bool {
        match self {
            DirectoryState::Running => false,
            DirectoryState::Stopping => true,
            DirectoryState::Failed { is_stopping, .. } => *is_stopping,
        }
    }

    pub fn failure(&self) -> Option<&str> {
        match self {
            DirectoryState::Running | DirectoryState::Stopping => None,
            DirectoryState::Failed { message, .. } => Some(message),
        }
    }
}
