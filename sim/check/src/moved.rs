//! A log that has just moved to another log directory: a power loss now must leave an exact copy of the original.

use trialog_log::LogView;
use trialog_sim_base::disk::Disk;
use trialog_sim_base::medium;

/// Compares what is durable in the log's new directory with the original in `source`, which is not renamed yet.
///
/// # Errors
/// The first difference.
pub fn equals_original(disk: &Disk, source: usize, log: &LogView<'_>) -> Result<(), String> {
    let dir = format!("{}-{}", log.topic, log.partition);
    let is_needed = |name: &&str| {
        name.contains("trialog-length-")
            || name.contains("trialog-aborted-")
            || ![".deleted", ".tmp", ".cleaned"]
                .iter()
                .any(|end| name.ends_with(end))
    };
    let (copies, originals) = (
        disk.durable_files(log.dir, &dir),
        disk.list(source, &[&dir]).unwrap_or_default(),
    );
    let names = originals
        .iter()
        .map(String::as_str)
        .chain(copies.keys().copied());
    for name in names.filter(is_needed) {
        let (original, copy) = (
            disk.content(source, &[&dir], name),
            copies.get(name).copied(),
        );
        if original != copy {
            let [original, copy] = [original, copy].map(|file| {
                file.map_or("missing".to_owned(), |file| format!("{} bytes", file.len()))
            });
            return Err(format!(
                "{dir} has moved, but the synced copy of {name} ({copy}) differs from the original ({original})"
            ));
        }
    }
    let start = medium::start(disk, (log.dir, &dir));
    match start < log.durable_start.0 {
        true => Err(format!(
            "{dir} has moved, but after a power loss it would start at offset {start}, not {}",
            log.durable_start
        )),
        false => Ok(()),
    }
}
