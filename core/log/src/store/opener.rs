//! Opens the logs at startup, once every directory is ready: the metadata log first, then the others a few at a time.

use std::collections::BTreeSet;

use trialog_base::io::Cx;
use trialog_wire::ids::{LogId, PartitionIndex, Uuid};

use super::completeness::finish_startup;
use crate::directory::{Directory, FormatLock};
use crate::disk::{Io, Task, Timer};
use crate::format::checkpoint::decode_meta_properties;
use crate::format::names::{METADATA_LOG, METADATA_TOPIC};
use crate::partition::Logs;
use crate::types::{LogEvent, NewLog};

/// For each log that may be read at a time, so many may be in recovery.
const RECOVERIES_PER_SCAN: usize = 8;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Opener {
    #[default]
    AwaitingDirectories,
    /// The metadata log does not count in either field.
    Opening {
        /// The number of logs in recovery.
        count: usize,
        /// Those of them that are still being read. The others are at their barrier.
        scanning: BTreeSet<LogId>,
    },
    Done,
}

impl Opener {
    /// Opens or creates the metadata log, if every directory is ready or has failed.
    pub fn on_directory_settled(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        logs: &mut Logs,
        dirs: &mut [Directory],
    ) {
        if *self != Opener::AwaitingDirectories
            || !dirs
                .iter()
                .all(|directory| directory.is_ready() || directory.has_failed(io))
        {
            return;
        }
        *self = Opener::Opening {
            count: 0,
            scanning: BTreeSet::new(),
        };
        let (expected, mut exists) = (io.config.metadata_dir, false);
        for (dir, directory) in dirs.iter_mut().enumerate() {
            let is_here = directory
                .startup
                .as_mut()
                .is_some_and(|startup| startup.listing.unopened.remove(METADATA_LOG));
            if is_here && dir != expected {
                let (found, expected) = (io.path(dir), io.path(expected));
                return io.notify(LogEvent::Fatal(format!(
                    "log directory {found} holds the metadata log, but the configuration expects it in {expected}: set metadata.log.dir={found} (or, if that log is obsolete, move its directory {METADATA_LOG} away) and restart"
                )));
            }
            exists |= is_here;
        }
        let startup = dirs[expected].startup.as_ref();
        let partition = startup.and_then(|startup| startup.listing.unopened.first());
        if let Some(partition) = partition.filter(|_| io.config.is_metadata_dir_separate) {
            let path = io.path(expected);
            return io.notify(LogEvent::Fatal(format!(
                "metadata.log.dir={path} holds the partition {partition}, but is not one of log.dirs: add it to log.dirs and restart"
            )));
        }
        if exists {
            return dirs[expected].open_log(cx, io, logs, METADATA_LOG);
        }
        let new = NewLog {
            topic: METADATA_TOPIC.to_owned(),
            topic_id: Uuid::METADATA_TOPIC,
            partition: PartitionIndex(0),
            config: io.config.metadata_config.clone(),
            dir: Some(expected),
        };
        dirs[expected].create_log(cx, io, logs, new);
    }

    pub fn on_metadata_log_opened(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        logs: &mut Logs,
        dirs: &mut [Directory],
    ) {
        io.schedule
            .after(cx, io.config.checkpoint_interval_ms, Timer::Checkpoint);
        io.schedule
            .after(cx, io.config.retention_delay_ms(), Timer::Retention);
        super::producer_check::schedule(cx, io);
        super::scrubber::Scrubber::schedule(cx, io);
        io.schedule
            .after(cx, io.config.cleaner.backoff_ms, Timer::Cleaner);
        self.resume(cx, io, logs, dirs);
    }

    /// The next log is read while this one waits at its barrier, so that many share a sync round.
    pub fn on_scanned(&mut self, io: &mut Io, id: LogId) {
        if let Opener::Opening { scanning, .. } = self
            && scanning.remove(&id)
        {
            io.schedule.resume(Task::OpenLogs);
        }
    }

    pub fn on_opening_ended(&mut self, io: &mut Io, id: LogId) {
        if let Opener::Opening { count, scanning } = self {
            *count -= 1;
            scanning.remove(&id);
        }
        io.ops.unchanged.take(id);
        io.schedule.resume(Task::OpenLogs);
    }

    pub fn resume(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        logs: &mut Logs,
        dirs: &mut [Directory],
    ) {
        let (Opener::Opening { count, scanning }, false) = (&mut *self, io.is_stopping()) else {
            return;
        };
        let scans_max = io.config.concurrency.max(1);
        while scanning.len() < scans_max
            && *count < scans_max * RECOVERIES_PER_SCAN
            && let Some((dir, entry)) = take_next(io, dirs)
        {
            *count += 1;
            scanning.insert(logs.next_id());
            dirs[dir].open_log(cx, io, logs, &entry);
        }
        if *count == 0 && finish_startup(cx, io, logs, dirs) {
            *self = Opener::Done;
            for directory in dirs {
                directory.reserve.acquire(cx, io);
            }
            super::idle_check::start(cx, io);
            io.notify(LogEvent::AllOpened);
        }
    }
}

/// The first unopened log by name. Several directories may have one of that name, if its topic was recreated while one was offline.
fn take_next(io: &Io, dirs: &mut [Directory]) -> Option<(usize, String)> {
    let online = dirs
        .iter()
        .enumerate()
        .filter(|(dir, _)| !io.has_failed(*dir));
    let (_, dir) = online
        .filter_map(|(dir, directory)| {
            Some((directory.startup.as_ref()?.listing.unopened.first()?, dir))
        })
        .min()?;
    Some((
        dir,
        dirs[dir].startup.as_mut()?.listing.unopened.pop_first()?,
    ))
}

/// Takes a scanned log offline if its newest batches are in the journal of another directory. Returns that directory.
pub fn reject_if_moved_by_hand(
    cx: &mut Cx<'_>,
    io: &mut Io,
    logs: &mut Logs,
    dirs: &mut [Directory],
    id: LogId,
) -> Option<usize> {
    let log = logs.get(id)?;
    let end = log.end_at(log.offsets().end);
    let source = dirs.iter().position(|directory| {
        let journaled = directory
            .startup
            .as_ref()
            .and_then(|startup| startup.journal.get(end.key)?.entries.pop());
        journaled.is_some_and(|(last, _)| {
            last.log.truncations == end.truncations && last.log.end > end.end
        })
    })?;
    // The metadata decides between several copies.
    let name = log.identity().name();
    let mut startups = dirs
        .iter()
        .filter_map(|directory| directory.startup.as_ref());
    if startups.any(|startup| startup.listing.unopened.contains(&name))
        || logs
            .iter()
            .filter(|other| other.identity().name() == name)
            .count()
            > 1
    {
        return None;
    }
    let message = format!(
        "{} lacks its newest records, which are in the journal of {}: it was moved after a crash. Move it back and restart the node. A partition can be moved by hand only after a clean stop",
        log.identity().path(io),
        io.path(source)
    );
    dirs[source].keep_journal_for(id);
    logs.get_mut(id)?.take_offline(cx, io, message);
    Some(source)
}

/// Checks that a directory belongs to this node and cluster, and records its id. The error is a message for the operator.
pub fn adopt_meta_properties(
    io: &mut Io,
    dirs: &mut [Directory],
    dir: usize,
    content: &[u8],
) -> Result<(), String> {
    let (path, node_id) = (&io.volumes[dir].path, io.config.node_id);
    let meta = decode_meta_properties(content)
        .map_err(|why| format!("{path}/meta.properties cannot be used: {why}"))?;
    if let Some(owner) = meta.node_id.filter(|owner| *owner != node_id.0) {
        return Err(format!(
            "{path}/meta.properties belongs to node {owner}, this is node {node_id}: correct node.id or log.dirs"
        ));
    }
    let found = meta
        .cluster_id
        .ok_or_else(|| format!("{path}/meta.properties has no cluster.id"))?;
    let expected = io.config.cluster_id.get_or_insert_with(|| found.clone());
    if *expected != found {
        return Err(format!(
            "{path}/meta.properties belongs to cluster {found}, not to {expected}: remove the directory from log.dirs"
        ));
    }
    let id = meta.directory_id.filter(|id| *id != Uuid::ZERO);
    if let Some(other) = dirs.iter().position(|other| id.is_some() && other.id == id) {
        return Err(format!(
            "{path} and {} have the same directory.id: one is a copy of the other",
            io.path(other)
        ));
    }
    dirs[dir].id = id;
    dirs[dir].format_lock = FormatLock::new(meta.version);
    Ok(())
}
