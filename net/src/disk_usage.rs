//! Measures the space of the log directories, off the stepping thread.

use std::io;
use std::thread;
use std::time::Duration;

use tokio::sync::mpsc;
use trialog_base::io::{Boot, Input};
use trialog_log::DiskUsage;

const INTERVAL: Duration = Duration::from_secs(1);
/// The longest that a start waits for the first measurements, which a hung file system may never return.
const FIRST_WAIT_MAX: Duration = Duration::from_secs(2);

/// The space of the file system that holds `path`. The call blocks while a network file system hangs.
#[must_use]
pub fn measure(path: &str) -> Option<DiskUsage> {
    let stat = rustix::fs::statvfs(path).ok()?;
    Some(DiskUsage {
        total_bytes: stat.f_blocks.saturating_mul(stat.f_frsize),
        usable_bytes: stat.f_bavail.saturating_mul(stat.f_frsize),
    })
}

/// Sends [`Input::DiskUsage`] for each directory of `boot` whenever its space has changed. Each has its own thread, so that a stalled one delays
/// no other. The threads end with the receiver.
///
/// The call waits for the first measurements. Without them, the node would size its journal and
/// its reserve for a large volume, and fill a small one.
///
/// # Errors
/// A thread cannot be started.
pub fn watch(boot: &Boot) -> io::Result<mpsc::Receiver<Input>> {
    let (sender, receiver) = mpsc::channel(boot.log_dirs.len() + 1);
    // This channel disconnects once every thread has dropped its sender.
    let (unmeasured, all_measured) = std::sync::mpsc::channel::<()>();
    let paths = boot.log_dirs.iter().map(|dir| &dir.path);
    let paths = paths.chain(boot.journal_dir.iter().map(|dir| &dir.path));
    for (path, dir) in paths.zip(0..) {
        let (path, sender) = (path.clone(), sender.clone());
        let mut unmeasured = Some(unmeasured.clone());
        let report = move || {
            let mut last = None;
            while !sender.is_closed() {
                if let Some(usage) = measure(&path).filter(|usage| Some(*usage) != last) {
                    let DiskUsage {
                        total_bytes,
                        usable_bytes,
                    } = usage;
                    let sent = sender.try_send(Input::DiskUsage {
                        dir,
                        total_bytes,
                        usable_bytes,
                    });
                    last = sent.is_ok().then_some(usage);
                }
                drop(unmeasured.take());
                thread::sleep(INTERVAL);
            }
        };
        thread::Builder::new()
            .name("trialog-usage".to_owned())
            .spawn(report)?;
    }
    drop(unmeasured);
    let _ = all_measured.recv_timeout(FIRST_WAIT_MAX);
    Ok(receiver)
}
