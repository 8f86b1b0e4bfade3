//! What compaction is to other topics: a machine's live records are written anew, and everything before them is deleted.
//!
//! So neither the disk nor the time of loading grows with the number of commits. It goes on in pieces while the machine serves. Nothing is
//! deleted before what replaces it is durable.

use super::{Coordinator, Machine, Record, Shard};
use crate::ids::{Offset, PartitionIndex};
use crate::io::Cx;
use crate::mutant::Mutant;
use crate::partition::LocalLogs;
use crate::wire::Str;

/// So many records are written anew in one step, and what is left of the group of the last.
const RECORDS: usize = 500;
/// So many bytes of them: more might not fit a batch.
const BYTES: u64 = 256 * 1024;

/// How much of a log is out of date, and what is done about it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Renewal {
    /// Bytes of records since the last renewal began.
    pub(super) written: u64,
    /// Of them, what the last renewal wrote.
    live: u64,
    stage: Stage,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Idle,
    /// Everything live goes behind `from`; what belongs to names up to `after` is there.
    Writing {
        from: Offset,
        after: Option<Str>,
        before: u64,
    },
    /// What is below `from` can go when everything below `end` is synced.
    Syncing { from: Offset, end: Offset },
}

impl Renewal {
    /// Of a log of `bytes` that nobody has looked through yet: much of it may be out of date.
    pub(super) fn of_log(bytes: u64) -> Renewal {
        Renewal {
            written: bytes,
            ..Renewal::default()
        }
    }

    /// Can what was replaced go, now that everything below `synced` survives a power cut?
    pub(super) fn is_durable(&self, synced: Offset) -> bool {
        matches!(self.stage, Stage::Syncing { end, .. } if end <= synced)
    }
}

pub(super) fn size(records: &[Record]) -> u64 {
    let size = |record: &Record| record.key.len() + record.value.as_ref().map_or(0, |v| v.len());
    records.iter().map(|record| size(record) as u64).sum()
}

impl<M: Machine> Shard<M> {
    /// Is most of the log out of date, and at least a segment? Or can what was replaced go?
    fn wants_renewal(&self, world: &LocalLogs) -> bool {
        let Some(view) = world.store.view(self.log).filter(|_| self.load.is_none()) else {
            return false;
        };
        let enough = u64::from(view.config.segment_bytes).max(2 * self.renewal.live);
        match self.renewal.stage {
            Stage::Idle => self.renewal.written >= enough,
            Stage::Writing { .. } => false,
            Stage::Syncing { .. } => {
                let safe = view.synced.min(view.high_watermark);
                self.renewal.is_durable(safe)
            }
        }
    }
}

impl<M: Machine> Coordinator<M> {
    /// Records were appended: there may be something to renew.
    pub(super) fn look_after(&mut self, world: &LocalLogs, index: PartitionIndex) {
        let shard = self.shards.get(&index);
        if shard.is_some_and(|shard| shard.wants_renewal(world)) {
            self.renewing.insert(index);
        }
    }

    /// Does a piece of a renewal: true if there was any.
    pub fn go_on_renewing(&mut self, cx: &mut Cx, world: &mut LocalLogs) -> bool {
        let Some(index) = self.renewing.pop_first() else {
            return false;
        };
        let shard = self.shards.get_mut(&index);
        let Some(shard) = shard.filter(|shard| shard.load.is_none()) else {
            return true;
        };
        // The order in which offsets and transactions were written decides what counts, and this would change it.
        if shard.machine.has_open_transactions() {
            shard.renewal = Renewal::default();
            return true;
        }
        match shard.renewal.stage.clone() {
            Stage::Idle if !shard.wants_renewal(world) => {}
            Stage::Idle => {
                shard.renewal.stage = Stage::Writing {
                    from: shard.end,
                    after: None,
                    before: shard.renewal.written,
                };
                self.renewing.insert(index);
            }
            Stage::Writing {
                from,
                after,
                before,
            } => self.write_piece(cx, world, index, (from, after, before)),
            // A loosely flushed log commits what a power cut may take back. One of the next appends finds it synced.
            Stage::Syncing { .. } if !shard.wants_renewal(world) => {}
            Stage::Syncing { from, .. } => {
                shard.renewal.stage = Stage::Idle;
                // A log that went offline meanwhile keeps what it has.
                let _ = world.store.delete_records(cx, shard.log, from);
            }
        }
        true
    }

    fn write_piece(
        &mut self,
        cx: &mut Cx,
        world: &mut LocalLogs,
        index: PartitionIndex,
        (from, mut after, before): (Offset, Option<Str>, u64),
    ) {
        let Some(shard) = self.shards.get_mut(&index) else {
            return;
        };
        let mut records = Vec::new();
        let (mut bytes, mut over) = (0, false);
        while records.len() < RECORDS && bytes < BYTES && !over {
            match shard.machine.records_after(after.as_ref()) {
                Some((name, own)) => {
                    bytes += size(&own);
                    let forgets = cx.mutants.has(Mutant::RenewWithoutSome) && own.len() > 1;
                    records.extend(own.into_iter().skip(usize::from(forgets)));
                    after = Some(name);
                }
                None => over = true,
            }
        }
        let log = shard.log;
        self.commit(cx, world, index, records, Vec::new());
        // If the append failed, the machine is being loaded anew, and so is this.
        let shard = self.shards.get_mut(&index);
        let Some(shard) = shard.filter(|shard| shard.load.is_none() && shard.log == log) else {
            return;
        };
        if over {
            let end = shard.end;
            shard.renewal.written -= before;
            shard.renewal.live = shard.renewal.written;
            shard.renewal.stage = Stage::Syncing { from, end };
            let partition = world.partitions.of(log);
            if partition.is_some_and(|own| own.high_watermark() >= end) {
                self.renewing.insert(index);
            }
        } else {
            shard.renewal.stage = Stage::Writing {
                from,
                after,
                before,
            };
            self.renewing.insert(index);
        }
    }
}
