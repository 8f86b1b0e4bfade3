//! Fails an operation that opens, lists or reads. The store may give up a log or a directory, but
//! must not take an unreadable file for a missing or torn one: the next start needs every record.

use trialog_base::io::DiskError;

use crate::Checked;
use crate::world::{Phase, World};

/// Errors, each with kinds of operations that can return it.
const ERRORS: [(DiskError, &[&str]); 4] = [
    (DiskError::Failed, &["read"]),
    (DiskError::Failed, &["open", "open-dir", "list"]),
    (DiskError::Denied, &["open", "open-dir", "create"]),
    (DiskError::TooManyOpen, &["open", "open-dir", "create"]),
];

/// An error that a later operation will return.
#[derive(Clone, Copy, Debug)]
pub struct AccessError {
    pub error: DiskError,
    kinds: &'static [&'static str],
    /// The operation that fails, counted from 1 among those of `kinds`.
    countdown: u64,
}

impl AccessError {
    /// Counts an operation, and returns whether it is the one that fails.
    pub fn count(&mut self, kind: &str) -> bool {
        self.countdown -= u64::from(self.kinds.contains(&kind));
        self.countdown == 0
    }
}

impl World {
    pub fn fail_access_in_recovery(&mut self) -> Checked {
        self.crash_somehow();
        self.free_disk();
        self.spawn()?;
        self.inject_access_error(30);
        self.wait_for("the logs to open", |world| world.phase == Phase::Running)?;
        self.sleep()?;
        self.overtake()?;
        self.crash_somehow();
        self.recover()
    }

    pub fn fail_access_in_service(&mut self) -> Checked {
        self.inject_access_error(4);
        self.append_to_all()?;
        for index in 0..self.partitions.len() {
            if let Some((_, view)) = self.serving(index) {
                self.read(index, view.start, view.high_watermark)?;
            }
        }
        self.sleep()?;
        self.overtake()?;
        if self.phase == Phase::Running && self.process.draws.one_in(2) {
            self.stop()?;
        }
        self.crash_somehow();
        self.recover()
    }

    fn inject_access_error(&mut self, countdown_max: u64) {
        let process = &mut self.process;
        let (error, kinds) = process.draws.pick(&ERRORS);
        let countdown = process.draws.between(1, countdown_max);
        process
            .trace
            .note(|| format!("operation {countdown} among {kinds:?} will fail: {error}"));
        process.access_error = Some(AccessError {
            error,
            kinds,
            countdown,
        });
    }
}
