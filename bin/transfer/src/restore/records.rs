//! Imports the extents of a point, from the end that each partition of the target has.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use trialog_client::{Client, Error, Offsets, Result, TopicPartition};
use trialog_cursor::{Cursor, Removals, Run};

use super::Plan;
use crate::backup::extents::Extents;
use crate::backup::{Damage, Store};
use crate::report::{Outage, Reporter};
use crate::target::writer::Writer;

const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Returns the damage, before which its partitions end, and the bytes that were read.
pub fn restore(store: &Store, target: &Client, plan: &Plan) -> Result<(Vec<Damage>, u64)> {
    let partitions = plan.partitions();
    let mut importer = Importer {
        writer: Writer::new(target),
        starts: partitions
            .iter()
            .map(|(partition, saved)| (partition.clone(), saved.offsets().start))
            .collect(),
        cursors: BTreeMap::new(),
        timeout: target.timeout(),
        reporter: store.reporter(),
    };
    // This opens every partition, and gives those without records their offsets.
    let empty = partitions.iter().map(|(partition, saved)| {
        let offsets = saved.offsets();
        let to = if offsets.is_empty() { offsets.end } else { 0 };
        (
            partition.clone(),
            Run {
                from: 0,
                to,
                batches: Bytes::new(),
            },
        )
    });
    importer.import(empty.collect())?;
    let mut extents = Extents::default();
    for (partition, saved) in partitions {
        let position = importer.cursors[&partition].position();
        extents.request(partition, &saved.history, position..saved.offsets().end);
    }
    extents.read(store, &plan.point, |runs| importer.import(runs))
}

struct Importer {
    writer: Writer,
    starts: Offsets,
    /// The partitions whose end is known. An error removes a partition.
    cursors: BTreeMap<TopicPartition, Cursor>,
    timeout: Duration,
    reporter: Reporter,
}

impl Importer {
    /// Returns once the target has committed all `extents`.
    fn import(&mut self, mut extents: BTreeMap<TopicPartition, Run>) -> Result<()> {
        let mut outage = Outage::new(Some(self.timeout));
        loop {
            let closed = extents
                .keys()
                .filter(|partition| !self.cursors.contains_key(partition));
            for (partition, mut cursor) in self.writer.open(closed.cloned().collect()) {
                cursor.skip_to(self.starts[&partition]);
                self.cursors.insert(partition, cursor);
            }
            let mut runs = BTreeMap::new();
            for (partition, extent) in &extents {
                if let Some(cursor) = self.cursors.get_mut(partition) {
                    let run = new_part(cursor, extent).map_err(|why| {
                        Error::fatal(format_args!("cannot restore {partition}: {why}"))
                    })?;
                    runs.extend(run.map(|run| (partition.clone(), run)));
                }
            }
            let written = Vec::from_iter(runs.keys().cloned());
            let committed = self.writer.write(runs);
            for partition in written
                .iter()
                .filter(|partition| !committed.contains(partition))
            {
                self.cursors.remove(partition);
            }
            extents.retain(|partition, _| !self.cursors.contains_key(partition));
            let Some(partition) = extents.keys().next() else {
                return Ok(());
            };
            outage.note(
                self.writer.take_error().and(Err(Error::omitted(partition))),
                &self.reporter,
            )?;
            std::thread::sleep(RETRY_DELAY);
        }
    }
}

/// The part of `extent` that the target lacks.
fn new_part(cursor: &mut Cursor, extent: &Run) -> std::result::Result<Option<Run>, String> {
    if extent.from > cursor.position() {
        return Err(format!(
            "the cluster has lost the records from offset {} on. Run the command again",
            cursor.position()
        ));
    }
    if extent.to <= cursor.end() {
        return Ok(None);
    }
    let run = cursor
        .advance(&extent.batches, extent.to, Removals::Harmless)
        .map_err(|stop| stop.to_string())?;
    if cursor.end() != extent.to {
        return Err(format!(
            "an extent of the backup ends at offset {} instead of {}",
            cursor.end(),
            extent.to
        ));
    }
    Ok(run)
}
