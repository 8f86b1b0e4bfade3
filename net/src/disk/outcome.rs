//! The results that the disk threads send back to the stepping thread.

use std::sync::Arc;

use rustix::io::Errno;
use tokio::sync::mpsc::UnboundedSender;
use trialog_base::io::{DiskDone, DiskError, Token};
use trialog_wire::ids::{DirId, FileId};

use super::descriptors::Handle;

/// A finished operation.
pub(super) struct Outcome {
    pub(super) token: Token,
    pub(super) result: Result<DiskDone, DiskError>,
    pub(super) opened: Option<Opened>,
}

/// A handle to register under its id.
pub(super) enum Opened {
    File(FileId, Arc<Handle>),
    Dir(DirId, Arc<Handle>),
}

#[derive(Clone)]
pub(super) struct Outcomes(pub(super) UnboundedSender<Vec<Outcome>>);

impl Outcome {
    pub(super) fn new(token: Token, result: Result<DiskDone, Errno>) -> Outcome {
        let result = result.map_err(|errno| match errno {
            Errno::NOENT => DiskError::NotFound,
            Errno::EXIST => DiskError::Exists,
            Errno::NOSPC | Errno::DQUOT => DiskError::Full,
            Errno::NOTEMPTY => DiskError::NotEmpty,
            Errno::MFILE | Errno::NFILE => DiskError::TooManyOpen,
            Errno::ACCESS | Errno::PERM => DiskError::Denied,
            _ => DiskError::Failed,
        });
        Outcome {
            token,
            result,
            opened: None,
        }
    }

    /// File systems and sandboxes that lack `fallocate` differ in their errors. A write shows whether the disk has failed.
    pub(super) fn of_allocation(token: Token, result: Result<DiskDone, Errno>) -> Outcome {
        let mut outcome = Outcome::new(token, result);
        if let Err(error @ (DiskError::Failed | DiskError::Denied)) = &mut outcome.result {
            *error = DiskError::Unsupported;
        }
        outcome
    }
}

impl Outcomes {
    /// Sends `batch` with one wakeup.
    pub(super) fn send(&self, batch: Vec<Outcome>) {
        if !batch.is_empty() {
            // This fails only while the disk is being dropped.
            let _ = self.0.send(batch);
        }
    }
}
