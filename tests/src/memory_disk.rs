//! The test disk behind the driver's `Disk` trait, for the shell simulation.
//!
//! Operations take effect when they are submitted and complete after a while, out of order, by a keyed choice. The
//! [`Volume`] outlives the disk as a machine's outlives a process.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use trialog_base::rng;
use trialog_net::disk::{Completion, Disk, Submission};
use trialog_wire::ids::DirId;

/// The contents of a disk.
#[derive(Clone)]
pub struct Volume(Arc<Mutex<trialog_test_disk::Disk>>);

impl Volume {
    /// A volume with one empty directory, which every process knows as `root`.
    pub fn new(root: DirId) -> Volume {
        let disk = trialog_test_disk::Disk::write_through(root);
        Volume(Arc::new(Mutex::new(disk)))
    }

    /// Puts a file into the root, as a tool would before a node starts.
    pub fn put(&self, path: &str, content: &[u8]) {
        self.lock().put(path, content);
    }

    fn lock(&self) -> MutexGuard<'_, trialog_test_disk::Disk> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The view of one process on a [`Volume`].
pub struct MemoryDisk {
    volume: Volume,
    seed: u64,
    slowest: Duration,
    submitted: u64,
    sender: UnboundedSender<Completion>,
    completions: UnboundedReceiver<Completion>,
}

impl MemoryDisk {
    /// The disk of a new process. Each completion comes within `slowest`, by a choice keyed by `seed`.
    #[must_use]
    pub fn new(volume: Volume, seed: u64, slowest: Duration) -> Self {
        volume.lock().close_all();
        let (sender, completions) = unbounded_channel();
        MemoryDisk {
            volume,
            seed,
            slowest,
            submitted: 0,
            sender,
            completions,
        }
    }
}

impl Disk for MemoryDisk {
    fn submit(&mut self, ops: &mut Vec<Submission>, done: &mut Vec<Completion>) {
        for (token, op, _) in ops.drain(..) {
            let completion = (token, self.volume.lock().run(op));
            self.submitted += 1;
            let slowest = u64::try_from(self.slowest.as_nanos()).unwrap_or(u64::MAX);
            let delay = rng::scale(rng::keyed(self.seed, 0, [self.submitted]), slowest);
            if delay == 0 {
                done.push(completion);
                continue;
            }
            let sender = self.sender.clone();
            drop(tokio::spawn(async move {
                tokio::time::sleep(Duration::from_nanos(delay)).await;
                // The receiver is gone if the process has ended meanwhile.
                let _ = sender.send(completion);
            }));
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>, done: &mut Vec<Completion>) -> Poll<()> {
        self.completions.poll_recv_many(cx, done, 256).map(|_| ())
    }
}
