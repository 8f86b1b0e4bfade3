//! Explains each record and marker that a cleaned segment lacks, from the replica's synced files
//! and the progress of the other replicas. KIP-98, KIP-534.
//!
//! | Removed | Cause |
//! |---|---|
//! | Any record | It has no key, its transaction is aborted, or its key has a later committed record |
//! | A tombstone | Also: its delete horizon has passed, every replica has had it, and no earlier record of its key remains |
//! | A marker | Its delete horizon has passed, every replica has had it, and no batch of its transaction remains, not even an empty one |

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use trialog_sim_base::Invariant;
use trialog_sim_base::records::{self, Stored};
use trialog_wire::ids::Offset;
use trialog_wire::wire::batch::BatchHeader;

use super::replicated::Laggard;
use super::{Replica, Unexplained};

/// Ends the name of a cleaned segment until it replaces its group.
pub(super) const SUFFIX: &str = ".log.cleaned";
/// The key of an abort marker: its version and its type.
const ABORT: [u8; 4] = [0; 4];

/// What a swap may do with tombstones and markers.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Limits {
    /// The greatest time by which the node may have expired one.
    pub wall_ms: i64,
    /// The earliest delete horizon that it may set, if that is known.
    pub horizon_ms_min: Option<i64>,
    pub laggard: Option<Laggard>,
}

/// The node is about to rename the cleaned segment `base`. Its log has that segment in memory.
pub(super) fn check(replica: &Replica<'_>, base: i64, limits: Limits) -> Result<(), Unexplained> {
    let (view, file) = (&replica.view, format!("{base:020}{SUFFIX}"));
    let name = replica.name();
    let cleaned = replica.disk().content(view.dir, &[&name], &file);
    let group = replica
        .node
        .store()
        .closed_segment(replica.partition.log, Offset(base));
    let Some((cleaned, group)) = cleaned.zip(group) else {
        return Ok(());
    };
    let (segments, end) = (replica.segments(), group.offsets.end.0);
    let read = |bases: Range<i64>| segments.range(bases).flat_map(|(_, bytes)| entries(bytes));
    let swap = Swap {
        old: read(base..end).collect(),
        new: entries(cleaned),
        committed: view.start.0..view.high_watermark.0,
        limits,
    };
    swap.check_horizons()?;
    swap.check(read(0..base), read(end..i64::MAX))
}

/// The records of a segment, and an entry without a key for each empty batch.
fn entries(mut segment: &[u8]) -> Vec<Stored> {
    let mut all = records::stored(segment);
    while let Ok(batch) = BatchHeader::decode(segment) {
        if batch.count == 0 {
            all.push(Stored {
                offset: batch.last_offset().0,
                key: None,
                is_tombstone: false,
                batch,
            });
        }
        segment = segment.get(batch.size()..).unwrap_or_default();
    }
    all.sort_by_key(|entry| entry.offset);
    all
}

/// The records of a group of segments, and of the segment that replaces it.
struct Swap {
    old: Vec<Stored>,
    new: Vec<Stored>,
    /// From the start of the log to its high watermark.
    committed: Range<i64>,
    limits: Limits,
}

impl Swap {
    /// Checks the delete horizons that the new segment sets or changes.
    fn check_horizons(&self) -> Result<(), Unexplained> {
        let Some(min_ms) = self.limits.horizon_ms_min else {
            return Ok(());
        };
        for record in &self.new {
            let horizon = record.batch.delete_horizon();
            let is_same =
                |old: &Stored| old.offset == record.offset && old.batch.delete_horizon() == horizon;
            if let Some(ms) = horizon.filter(|ms| *ms < min_ms)
                && !self.old.iter().any(is_same)
            {
                return Err(Unexplained {
                    invariant: Invariant::Compaction,
                    offset: record.offset,
                    what: format!(
                        "gives the batch with {} at offset {} a delete horizon that is {} ms before the end of delete.retention.ms, counted from this pass",
                        describe(record),
                        record.offset,
                        min_ms.abs_diff(ms)
                    ),
                });
            }
        }
        Ok(())
    }

    /// Reads the log's `earlier` and `later` records only as far as it needs them.
    fn check(
        &self,
        earlier: impl Iterator<Item = Stored>,
        later: impl Iterator<Item = Stored>,
    ) -> Result<(), Unexplained> {
        let kept = self.new.iter().filter(|record| record.batch.count > 0);
        let kept = BTreeSet::from_iter(kept.map(|record| record.offset));
        let (markers, data): (Vec<&Stored>, Vec<&Stored>) = self
            .old
            .iter()
            .filter(|record| record.offset >= self.committed.start && record.key.is_some())
            .filter(|record| !kept.contains(&record.offset))
            .partition(|record| record.batch.is_control());
        let must_expire = [self.without_obsolete(data, later), markers].concat();
        if must_expire.is_empty() {
            return Ok(());
        }
        let remaining = earlier.chain(self.new.iter().cloned());
        let remaining =
            Vec::from_iter(remaining.filter(|record| record.offset >= self.committed.start));
        must_expire
            .into_iter()
            .try_for_each(|record| self.check_expiry(record, &remaining))
    }

    /// Those of the `removed` records that are neither aborted nor replaced.
    fn without_obsolete<'a>(
        &self,
        mut removed: Vec<&'a Stored>,
        later: impl Iterator<Item = Stored>,
    ) -> Vec<&'a Stored> {
        let mut log = self.old.iter().cloned().chain(later);
        let mut transactions: BTreeMap<i64, Vec<Stored>> = BTreeMap::new();
        let mut latest: BTreeMap<Option<Vec<u8>>, i64> = BTreeMap::new();
        let mut aborted: BTreeSet<i64> = BTreeSet::new();
        let is_obsolete =
            |record: &Stored, latest: &BTreeMap<Option<Vec<u8>>, i64>, aborted: &BTreeSet<i64>| {
                aborted.contains(&record.offset) || latest.get(&record.key) > Some(&record.offset)
            };
        while let Some(last) = removed.last() {
            if is_obsolete(last, &latest, &aborted) {
                removed.pop();
                continue;
            }
            let Some(record) = log.next() else { break };
            let producer = record.batch.producer_id.0;
            let visible = if record.batch.is_control() {
                let ended = transactions.remove(&producer).unwrap_or_default();
                if record.key.as_deref() == Some(ABORT.as_slice()) {
                    aborted.extend(ended.iter().map(|record| record.offset));
                    continue;
                }
                ended
            } else if record.batch.is_transactional() {
                transactions.entry(producer).or_default().push(record);
                continue;
            } else {
                vec![record]
            };
            for record in visible {
                if record.offset < self.committed.end {
                    let offset = latest.entry(record.key).or_default();
                    *offset = record.offset.max(*offset);
                }
            }
        }
        removed.retain(|record| !is_obsolete(record, &latest, &aborted));
        removed
    }

    fn check_expiry(&self, record: &Stored, remaining: &[Stored]) -> Result<(), Unexplained> {
        let (batch, offset) = (&record.batch, record.offset);
        let fail = |invariant: Invariant, why: String| {
            let what = format!(
                "compacts away {} at offset {offset}, although {why}",
                describe(record)
            );
            Err(Unexplained {
                invariant,
                offset,
                what,
            })
        };
        let mut earlier = remaining.iter().rev().filter(|other| other.offset < offset);
        if batch.is_control() {
            let previous = earlier.find(|other| {
                other.batch.is_transactional() && other.batch.producer_id == batch.producer_id
            });
            if let Some(other) = previous.filter(|other| !other.batch.is_control()) {
                let why = format!("its transaction still has a batch at {}", other.offset);
                return fail(Invariant::Atomicity, why);
            }
        } else if !record.is_tombstone {
            let why =
                "its synced log neither aborts it nor has a later committed record of that key";
            return fail(Invariant::Lost, why.to_owned());
        } else if let Some(other) =
            earlier.find(|other| !other.batch.is_control() && other.key == record.key)
        {
            let why = format!("that key still has a record at {}", other.offset);
            return fail(Invariant::Undeleted, why);
        }
        let Limits {
            wall_ms, laggard, ..
        } = self.limits;
        if let Some(Laggard { node, end }) = laggard.filter(|laggard| laggard.end <= offset) {
            let why = format!(
                "the replica on node {} has only reached offset {end}",
                node.0
            );
            let invariant = if batch.is_control() {
                Invariant::Atomicity
            } else {
                Invariant::Undeleted
            };
            return fail(invariant, why);
        }
        let why = match batch.delete_horizon() {
            Some(horizon) if horizon <= wall_ms => return Ok(()),
            Some(horizon) => format!("its delete horizon is {} ms away", horizon - wall_ms),
            None => "no earlier pass has given it a delete horizon".to_owned(),
        };
        fail(Invariant::Compaction, why)
    }
}

fn describe(record: &Stored) -> String {
    let key = record.key.as_deref().unwrap_or_default().escape_ascii();
    if record.batch.is_control() {
        format!("the marker of producer {}", record.batch.producer_id.0)
    } else if record.is_tombstone {
        format!("the tombstone of the key `{key}`")
    } else {
        format!("the value of the key `{key}`")
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use trialog_wire::ids::NodeId;
    use trialog_wire::wire::batch::{
        ATTRIBUTE_CONTROL, ATTRIBUTE_DELETE_HORIZON, ATTRIBUTE_TRANSACTIONAL, BatchOptions,
        RecordToWrite, encode_batch,
    };

    use super::*;

    const HORIZON: i64 = 100;

    /// `v` is a value, `t` a transactional value, `e` an empty transactional batch, `d` a tombstone,
    /// `c` a commit and `a` an abort.
    fn record(kind: char, offset: i64) -> Stored {
        let marker = ATTRIBUTE_CONTROL | ATTRIBUTE_TRANSACTIONAL | ATTRIBUTE_DELETE_HORIZON;
        let (attributes, key) = match kind {
            'a' => (marker, ABORT),
            'c' => (marker, [0, 0, 0, 1]),
            'd' => (ATTRIBUTE_DELETE_HORIZON, *b"name"),
            'e' | 't' => (ATTRIBUTE_TRANSACTIONAL, *b"name"),
            _ => (0, *b"name"),
        };
        let record = RecordToWrite {
            timestamp: HORIZON,
            key: Some(Bytes::copy_from_slice(&key)),
            value: (kind != 'd').then(Bytes::new),
            headers: Vec::new(),
        };
        let options = BatchOptions {
            attributes,
            ..BatchOptions::default()
        };
        let mut stored = records::stored(&encode_batch(options, &[record])).remove(0);
        stored.offset = offset;
        if kind == 'e' {
            stored.key = None;
            stored.batch.count = 0;
        }
        stored
    }

    /// Removes the records in upper case. The first three offsets are committed.
    fn swap(log: &str, limits: Limits) -> Swap {
        let all = || log.chars().zip(0..);
        let parse = |(kind, offset): (char, i64)| record(kind.to_ascii_lowercase(), offset);
        Swap {
            old: all().map(parse).collect(),
            new: all()
                .filter(|(kind, _)| kind.is_lowercase())
                .map(parse)
                .collect(),
            committed: 0..3,
            limits,
        }
    }

    fn violated_within(log: &str, limits: Limits) -> Option<Invariant> {
        let result = swap(log, limits).check(std::iter::empty(), std::iter::empty());
        result.err().map(|removal| removal.invariant)
    }

    fn violated(log: &str, wall_ms: i64) -> Option<Invariant> {
        violated_within(
            log,
            Limits {
                wall_ms,
                ..Limits::default()
            },
        )
    }

    #[test]
    fn a_value_goes_only_if_it_is_aborted_or_replaced_by_a_committed_one() {
        for log in ["Vv", "Vd", "Vtc", "vTa", "Dv"] {
            assert_eq!(violated(log, 0), None, "{log}");
        }
        for log in ["vV", "Vt", "Vta", "Tc", "VVVv"] {
            assert_eq!(violated(log, 0), Some(Invariant::Lost), "{log}");
        }
    }

    #[test]
    fn tombstones_and_markers_outlast_their_records_and_their_horizon() {
        for log in ["VD", "TA", "tcC"] {
            assert_eq!(violated(log, HORIZON), None, "{log}");
            assert_eq!(violated(log, HORIZON - 1), Some(Invariant::Compaction));
        }
        assert_eq!(violated("vD", HORIZON), Some(Invariant::Undeleted));
        assert_eq!(violated("tC", HORIZON), Some(Invariant::Atomicity));
        assert_eq!(violated("eC", HORIZON), Some(Invariant::Atomicity));
    }

    #[test]
    fn tombstones_and_markers_stay_until_every_replica_has_them() {
        let up_to = |end| Limits {
            wall_ms: HORIZON,
            horizon_ms_min: None,
            laggard: Some(Laggard {
                node: NodeId(2),
                end,
            }),
        };
        for (log, invariant) in [("VD", Invariant::Undeleted), ("TA", Invariant::Atomicity)] {
            assert_eq!(violated_within(log, up_to(1)), Some(invariant));
            assert_eq!(violated_within(log, up_to(2)), None);
        }
        assert_eq!(violated_within("Dv", up_to(0)), None);
    }

    #[test]
    fn only_a_new_horizon_must_count_from_the_pass() {
        let is_accepted = |old: char, min_ms| {
            let horizon_ms_min = Some(min_ms);
            let mut swap = swap(
                "d",
                Limits {
                    horizon_ms_min,
                    ..Limits::default()
                },
            );
            swap.old = vec![record(old, 0)];
            swap.check_horizons().is_ok()
        };
        assert!(is_accepted('v', HORIZON) && is_accepted('d', HORIZON + 1));
        assert!(!is_accepted('v', HORIZON + 1));
    }
}
