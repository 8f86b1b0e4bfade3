//! Imports the extents of a point, from the end that each partition of the target has.
//!
//! A gap may have had the abort marker of an open transaction, which the producer's next commit
//! would then commit. So all open transactions are aborted first. Their markers take the offsets of
//! the gap, and of the records after it if the gap is too short.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trialog_base::mutate;
use trialog_wire::batch::{self, NO_TIMESTAMP};

use super::Plan;
use crate::backup::extents::{Chunk, Extents};
use crate::backup::point::PartitionCut;
use crate::backup::{Damage, Hold};
use crate::io::{Error, Result, Store, TopicPartition};
use crate::run::marker_of;
use crate::{Abort, Mutant, Run, Stop};

/// A backup, and the cluster that imports it. The implementation retries until its timeout.
pub trait Target {
    /// The backup.
    fn store(&mut self) -> &mut dyn Store;
    /// The committed end of each partition, and its last batch unless that is deleted.
    fn open(
        &mut self,
        partitions: Vec<TopicPartition>,
    ) -> Result<BTreeMap<TopicPartition, (i64, Bytes)>>;
    /// The transactions that are open in a partition.
    fn open_transactions(&mut self, partition: &TopicPartition) -> Result<Vec<Abort>>;
    /// Makes one attempt to append the blocks. Returns the partitions whose outcome is unknown.
    fn import(
        &mut self,
        blocks: BTreeMap<TopicPartition, Vec<Bytes>>,
    ) -> Result<Vec<TopicPartition>>;
}

/// What a restore has found so far.
#[derive(Debug, Default)]
pub struct Restored {
    /// Unless the plan accepts gaps, each partition ends before its first.
    pub damage: Vec<Damage>,
    /// The size of the batches that were read.
    pub bytes: u64,
    /// The size of each partition that has records.
    pub sizes: BTreeMap<TopicPartition, u64>,
    /// The abort markers for transactions that were open at a gap.
    pub aborted: usize,
}

/// Imports all records of the plan into its topics, which must exist.
pub fn import_records(
    target: &mut dyn Target,
    plan: &Plan,
    hold: &mut Hold,
    restored: &mut Restored,
) -> Result<()> {
    let mut importer = Importer {
        target,
        cuts: plan.cuts(),
        accepts_gaps: plan.options.accept_gaps,
        ends: BTreeMap::new(),
        after_gap: BTreeSet::new(),
        halted: BTreeSet::new(),
        restored,
    };
    importer.open(importer.cuts.keys().cloned().collect())?;
    // After an interruption, only reading from the start can report the gaps that were accepted.
    let requested = Vec::from_iter(importer.cuts.iter().map(|(partition, cut)| {
        let from = if importer.accepts_gaps {
            0
        } else {
            importer.ends[partition]
        };
        (partition.clone(), *cut, from)
    }));
    let mut extents = Extents::new(importer.target.store(), &plan.point, &requested)?;
    while let Some(chunks) = extents.read(importer.target.store())? {
        hold.renew(importer.target.store());
        let mut runs = BTreeMap::new();
        for (partition, chunk) in chunks {
            match chunk {
                Chunk::Run(run) => drop(runs.insert(partition, run)),
                Chunk::Gap(damage) => importer.on_gap(partition, damage),
            }
        }
        importer.import(runs)?;
        importer.restored.bytes = extents.bytes;
    }
    importer.restored.sizes = extents.sizes();
    // A partition may have no records, or end with a gap.
    let tails = importer.cuts.iter().map(|(partition, cut)| {
        (
            partition.clone(),
            Run {
                from: 0,
                to: cut.offsets.end,
                batches: Bytes::new(),
            },
        )
    });
    importer.import(tails.collect())
}

struct Importer<'a> {
    target: &'a mut dyn Target,
    cuts: BTreeMap<TopicPartition, &'a PartitionCut>,
    accepts_gaps: bool,
    /// The committed end of each partition.
    ends: BTreeMap<TopicPartition, i64>,
    /// The partitions whose open transactions must be aborted before their next run.
    after_gap: BTreeSet<TopicPartition>,
    /// The partitions that end before their damage.
    halted: BTreeSet<TopicPartition>,
    restored: &'a mut Restored,
}

impl Importer<'_> {
    fn open(&mut self, partitions: Vec<TopicPartition>) -> Result<()> {
        for (partition, (end, tail)) in self.target.open(partitions)? {
            if self
                .ends
                .insert(partition.clone(), end)
                .is_some_and(|known| end < known)
            {
                return Err(Error::fatal(format_args!(
                    "cannot restore {partition}: the cluster has lost the records from offset {end} on. Run the command again"
                )));
            }
            // Only a part of the markers for a gap may have been appended.
            if self.accepts_gaps && ends_with_own_abort(&tail, end) {
                self.after_gap.insert(partition);
            }
        }
        Ok(())
    }

    fn on_gap(&mut self, partition: TopicPartition, damage: Damage) {
        if !self.accepts_gaps {
            self.halted.insert(partition);
        } else {
            self.target.store().warn(&damage.to_string());
            if self.ends[&partition] <= damage.offsets.end {
                self.after_gap.insert(partition);
            }
        }
        self.restored.damage.push(damage);
    }

    /// Returns once the target has committed all `runs`.
    fn import(&mut self, mut runs: BTreeMap<TopicPartition, Run>) -> Result<()> {
        loop {
            runs.retain(|partition, run| {
                !self.halted.contains(partition)
                    && self.ends[partition] < run.to.min(self.cuts[partition].offsets.end)
            });
            let (mut blocks, mut ends) = (BTreeMap::new(), Vec::new());
            for (partition, run) in &runs {
                if let Some((end, next)) = self.next_blocks(partition, run)? {
                    blocks.insert(partition.clone(), next);
                    ends.push((partition, end));
                }
            }
            if blocks.is_empty() {
                return Ok(());
            }
            let failed = self.target.import(blocks)?;
            let unknown = BTreeSet::from_iter(&failed);
            for (partition, end) in ends
                .into_iter()
                .filter(|(partition, _)| !unknown.contains(partition))
            {
                self.ends.insert(partition.clone(), end);
            }
            if !failed.is_empty() {
                self.open(failed)?;
            }
        }
    }

    /// The aborts that a gap needs, or else the part of `run` that the target lacks, with their end.
    fn next_blocks(
        &mut self,
        partition: &TopicPartition,
        run: &Run,
    ) -> Result<Option<(i64, Vec<Bytes>)>> {
        let (from, cut) = (self.ends[partition], self.cuts[partition]);
        let needs_aborts = self.after_gap.contains(partition);
        mutate!(self.target.store().mutants(), Mutant::KeepTransactionAcrossGap => let needs_aborts = false);
        let aborts = if needs_aborts {
            self.target.open_transactions(partition)?
        } else {
            Vec::new()
        };
        let next = if aborts.is_empty() {
            self.after_gap.remove(partition);
            part_of(run, from, cut)
        } else {
            let to = from.saturating_add(aborts.len() as i64);
            let taken = from.max(run.from)..to.min(cut.offsets.end);
            if !taken.is_empty() && !run.batches.is_empty() {
                let damage = Damage::new(
                    partition,
                    taken,
                    "abort markers have taken them, after a gap",
                );
                self.target.store().warn(&damage.to_string());
                self.restored.damage.push(damage);
            }
            self.restored.aborted += aborts.len();
            Ok(Run {
                from,
                to,
                batches: Bytes::new(),
            })
        };
        match next.and_then(|next| Ok((next.to, next.imports_with(&aborts, &cut.revoked)?))) {
            Ok(blocks) => Ok(Some(blocks)),
            // Only a forged backup has invalid batches with a valid checksum.
            Err(stop) => {
                self.restored.damage.push(Damage::new(
                    partition,
                    from..cut.offsets.end,
                    &stop.to_string(),
                ));
                self.halted.insert(partition.clone());
                Ok(None)
            }
        }
    }
}

/// The batches of `run` that a log which ends at `from` needs for this cut.
fn part_of(run: &Run, from: i64, cut: &PartitionCut) -> std::result::Result<Run, Stop> {
    let (first, to) = (from.max(cut.offsets.start), run.to.min(cut.offsets.end));
    let mut range = 0..0;
    for batch in batch::batches(&run.batches) {
        let batch = batch.map_err(|_| Stop::Corrupt { offset: from })?;
        let next = batch.header.next_offset().0;
        if next > to {
            break;
        }
        range.end = batch.at + batch.bytes.len();
        if next <= first {
            range.start = range.end;
        }
    }
    Ok(Run {
        from,
        to,
        batches: run.batches.slice(range),
    })
}

/// Only the markers that an import makes up have no timestamp.
fn ends_with_own_abort(tail: &Bytes, end: i64) -> bool {
    batch::batches(tail)
        .map_while(std::result::Result::ok)
        .any(|batch| {
            batch.header.next_offset().0 == end
                && batch.header.max_timestamp == NO_TIMESTAMP
                && marker_of(&batch).is_some_and(|marker| !marker.commit)
        })
}
