//! Writes and replays the records of `__share_group_state`, in Kafka's format: a snapshot for each share partition, then its updates.

use trialog_coordinator::Record;
use trialog_wire::{
    DecodeError, DecodeErrorKind, ShareRecordKey, ShareRecordValue, ShareSnapshotKey,
    ShareSnapshotValue, ShareUpdateKey, ShareUpdateValue,
};

use super::ranges::{convert, merge};
use super::{Context, Entry, ShareStates, State};
use crate::ShareKey;

/// The memory of a share partition without ranges, in the latest and the committed state.
pub(super) const ENTRY_BYTES: usize = 512;

/// Only snapshots are charged: an update merges into one, and gets no tombstone. The entries of a
/// group share its id, but each repeats it in the log, so the key counts too.
pub(super) fn state_bytes(record: &Record) -> usize {
    match ShareRecordKey::decode(record.key.clone()) {
        Ok(ShareRecordKey::ShareSnapshot(_)) => ENTRY_BYTES + 2 * record.size(),
        Ok(ShareRecordKey::ShareUpdate(_)) | Err(_) => 0,
    }
}

impl ShareStates {
    pub(super) fn apply(&mut self, record: &Record) -> Result<(), DecodeError> {
        let record_key = match ShareRecordKey::decode(record.key.clone()) {
            // As in Kafka, the record types of later releases are skipped.
            Err(error) if error.kind == DecodeErrorKind::UnknownRecord => return Ok(()),
            decoded => decoded?,
        };
        let value = record
            .value
            .clone()
            .map(|value| record_key.decode_value(value))
            .transpose()?;
        let key = match record_key {
            ShareRecordKey::ShareSnapshot(key) => {
                ShareKey::new(&key.group_id, (key.topic_id, key.partition))
            }
            ShareRecordKey::ShareUpdate(key) => {
                ShareKey::new(&key.group_id, (key.topic_id, key.partition))
            }
        };
        let mut is_change = true;
        match value {
            Some((ShareRecordValue::ShareSnapshot(snapshot), _)) => {
                is_change = snapshot.create_timestamp == snapshot.write_timestamp;
                self.apply_snapshot(key, snapshot);
            }
            Some((ShareRecordValue::ShareUpdate(update), _)) => self.apply_update(&key, update),
            None => self.remove_entry(&key),
        }
        if is_change {
            self.last_change = self.position;
        }
        Ok(())
    }

    fn remove_entry(&mut self, key: &ShareKey) {
        if self.entries.remove(key).is_some()
            && let Some(count) = self.groups.get_mut(&key.group)
        {
            *count -= 1;
            if *count == 0 {
                self.groups.remove(&key.group);
            }
        }
    }

    fn apply_snapshot(&mut self, mut key: ShareKey, snapshot: ShareSnapshotValue) {
        let mut ranges = Vec::new();
        merge(
            &mut ranges,
            convert(snapshot.state_batches),
            snapshot.start_offset,
        );
        let entry = Entry {
            state: State {
                state_epoch: snapshot.state_epoch,
                leader_epoch: snapshot.leader_epoch,
                start: snapshot.start_offset,
                completed: snapshot.delivery_complete_count,
                ranges,
            },
            snapshot_epoch: snapshot.snapshot_epoch,
            snapshot_position: self.position,
            created_at: snapshot.create_timestamp,
            written_at: snapshot.write_timestamp,
            updates: 0,
        };
        let group = self.groups.entry(key.group);
        key.group = group.key().clone();
        *group.or_default() += usize::from(self.entries.insert(key, entry).is_none());
    }

    fn apply_update(&mut self, key: &ShareKey, update: ShareUpdateValue) {
        // If its snapshot was pruned, a later snapshot or a tombstone follows.
        if let Some(entry) = self.entries.get_mut(key) {
            entry.updates += 1;
            entry.state.apply(State {
                state_epoch: entry.state.state_epoch,
                leader_epoch: update.leader_epoch,
                start: update.start_offset,
                completed: update.delivery_complete_count,
                ranges: convert(update.state_batches),
            });
        }
    }

    /// Writes a change of an existing share partition as an update, or as a snapshot if one is due.
    pub(super) fn put_change(&mut self, ctx: &mut Context, key: &ShareKey, change: State) {
        let entry = &self.entries[key];
        if entry.updates
            >= ctx
                .config
                .share_coordinator_snapshot_update_records_per_snapshot()
        {
            let mut state = entry.state.clone();
            state.apply(change);
            return self.put_snapshot(ctx, key, &state, ctx.now.wall.0);
        }
        let update = ShareUpdateValue {
            snapshot_epoch: entry.snapshot_epoch,
            leader_epoch: change.leader_epoch,
            start_offset: change.start,
            delivery_complete_count: change.completed,
            state_batches: convert(&change.ranges),
            ..Default::default()
        };
        let key = ShareUpdateKey {
            group_id: key.group.clone(),
            topic_id: key.topic,
            partition: key.partition,
            ..Default::default()
        };
        self.put(ctx, key.into(), Some(update.into()));
    }

    pub(super) fn put_snapshot(
        &mut self,
        ctx: &mut Context,
        key: &ShareKey,
        state: &State,
        created_at: i64,
    ) {
        let snapshot = ShareSnapshotValue {
            snapshot_epoch: self
                .entries
                .get(key)
                .map_or(0, |entry| entry.snapshot_epoch.wrapping_add(1)),
            state_epoch: state.state_epoch,
            leader_epoch: state.leader_epoch,
            start_offset: state.start,
            delivery_complete_count: state.completed,
            create_timestamp: created_at,
            write_timestamp: ctx.now.wall.0,
            state_batches: convert(&state.ranges),
            ..Default::default()
        };
        self.put(ctx, snapshot_key(key), Some(snapshot.into()));
    }

    pub(super) fn put_tombstone(&mut self, ctx: &mut Context, key: &ShareKey) {
        self.put(ctx, snapshot_key(key), None);
    }

    /// Applies the encoded bytes, so that the state equals the replay of the log and keeps no request frame in memory.
    fn put(&mut self, ctx: &mut Context, key: ShareRecordKey, value: Option<ShareRecordValue>) {
        let record = Record {
            key: key.encode().expect("a decoded group id fits a key"),
            value: value.map(|value| value.encode(0).expect("version 0 has every field")),
        };
        self.apply(&record).expect("the record was just encoded");
        ctx.records.push(record);
    }
}

fn snapshot_key(key: &ShareKey) -> ShareRecordKey {
    ShareSnapshotKey {
        group_id: key.group.clone(),
        topic_id: key.topic,
        partition: key.partition,
        ..Default::default()
    }
    .into()
}
