//! Share and streams groups that Apache Kafka left in this partition. They are not served; their records are kept for a rollback to Kafka.

use std::collections::BTreeSet;

use bytes::Bytes;
use trialog_base::event::{Event, Level};
use trialog_machine::Record;

use super::{CoordinatorContext, Groups};

/// The record types that exist once for each share group and each streams group.
const GROUP_RECORDS: [(i16, &str); 2] = [(11, "share"), (17, "streams")];
/// The record types of share groups and of streams groups, in the only order in which Kafka replays their tombstones: current assignments,
/// target assignments, members, the group. It needs each tombstone, even if the record was never written.
const TOMBSTONE_ORDER: [[i16; 6]; 2] = [[14, 13, 12, 10, 15, 11], [22, 21, 20, 19, 17, 23]];
/// The record types whose key has a member id after the group id.
const MEMBER_RECORDS: [i16; 6] = [10, 13, 14, 19, 21, 22];
/// A key begins with its record type and the length of the group id.
const GROUP_ID_AT: usize = 4;
const NAMED_MAX: usize = 5;

impl Groups {
    /// Logs an error if the partition has share or streams groups.
    pub(super) fn report_foreign_groups(&self, ctx: &mut CoordinatorContext) {
        for (record_type, kind) in GROUP_RECORDS {
            let keys = self.foreign_keys(record_type.to_be_bytes().to_vec());
            let names = keys.iter().take(NAMED_MAX);
            let names = names
                .map(|key| String::from_utf8_lossy(key.get(GROUP_ID_AT..).unwrap_or_default()));
            if !keys.is_empty() {
                let message = format!(
                    "This broker is the coordinator of {} {kind} group(s), such as {:?}, but this release does not serve {kind} groups. Their records are kept.",
                    keys.len(),
                    Vec::from_iter(names)
                );
                ctx.out.event(Event::Note {
                    level: Level::Error,
                    message,
                });
            }
        }
    }

    /// Frees `id` for a member that joins. Kafka cannot load a partition in which a consumer group has the id of such a group.
    pub(super) fn replace_foreign_group(&mut self, ctx: &mut CoordinatorContext, id: &str) {
        if self.delete_foreign_group(ctx, id) {
            let message = format!(
                "A consumer has taken over the id of the share or streams group {id:?}. That group is deleted, and its committed offsets are kept."
            );
            ctx.out.event(Event::Note {
                level: Level::Warn,
                message,
            });
        }
    }

    /// Deletes the share or streams group `id`, but not its committed offsets. True if there was one.
    pub(super) fn delete_foreign_group(&mut self, ctx: &mut CoordinatorContext, id: &str) -> bool {
        let (Ok(length), false) = (i16::try_from(id.len()), self.foreign.is_empty()) else {
            return false;
        };
        let key = |record_type: i16, member: &[u8]| {
            [
                &record_type.to_be_bytes(),
                &length.to_be_bytes(),
                id.as_bytes(),
                member,
            ]
            .concat()
        };
        let known = self.foreign.len();
        for record_types in TOMBSTONE_ORDER {
            let keys = record_types
                .iter()
                .flat_map(|record_type| self.foreign_keys(key(*record_type, &[])));
            // The encoded member ids, and the empty suffix of the group's own keys.
            let mut suffixes =
                BTreeSet::from_iter(keys.map(|key| key.slice(GROUP_ID_AT + id.len()..)));
            if suffixes.is_empty() {
                continue;
            }
            suffixes.insert(Bytes::new());
            for record_type in record_types {
                let has_member = MEMBER_RECORDS.contains(&record_type);
                for suffix in suffixes
                    .iter()
                    .filter(|suffix| suffix.is_empty() != has_member)
                {
                    let key = Bytes::from(key(record_type, suffix));
                    self.foreign.remove(&key);
                    ctx.records.push(Record { key, value: None });
                }
            }
        }
        self.foreign.len() < known
    }

    fn foreign_keys(&self, prefix: Vec<u8>) -> Vec<Bytes> {
        let prefix = Bytes::from(prefix);
        let keys = self.foreign.range(prefix.clone()..).map(|(key, _)| key);
        keys.take_while(|key| key.starts_with(&prefix))
            .cloned()
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use trialog_wire::{
        ErrorCode, GroupRecordKey, StreamsGroupMemberMetadataKey, StreamsGroupMetadataKey,
    };

    use super::*;
    use crate::offsets::tests::{beat, bench, commit, join};
    use crate::{Request, Response};

    /// The keys of a streams group with one member and no assignment yet.
    fn streams_group(id: &'static str) -> [Bytes; 2] {
        let member = StreamsGroupMemberMetadataKey {
            group_id: id.into(),
            member_id: "m".into(),
            ..Default::default()
        };
        let group = StreamsGroupMetadataKey {
            group_id: id.into(),
            ..Default::default()
        };
        [GroupRecordKey::from(member), group.into()].map(|key| key.encode().expect("a key"))
    }

    #[test]
    fn a_group_that_takes_the_id_of_a_streams_group_deletes_its_records_first() {
        let mut bench = bench(&[]);
        for key in ["app", "app2", "other"].into_iter().flat_map(streams_group) {
            let key = GroupRecordKey::decode(key).expect("a key");
            let value = match key {
                GroupRecordKey::StreamsGroupMetadata(_) => {
                    trialog_wire::StreamsGroupMetadataValue::default().into()
                }
                _ => trialog_wire::StreamsGroupMemberMetadataValue::default().into(),
            };
            bench.log.push(crate::encode(&key, Some(&(value, 0))));
        }
        bench.restart();
        commit(&mut bench, "app", &[("orders", 0, 5)]);
        // The types of the six records from `start` on, which must be tombstones.
        let tombstones = |log: &[Record], start: usize| {
            let records = log[start..start + 6]
                .iter()
                .filter(|record| record.value.is_none());
            Vec::from_iter(records.map(|record| record.key[1]))
        };

        let end = bench.log.len();
        beat(&mut bench, "app", "member", 0, "orders");
        assert_eq!(tombstones(&bench.log, end), [22, 21, 20, 19, 17, 23]);
        assert!(bench.groups.offsets.has_group("app"));

        let end = bench.log.len();
        join(
            &mut bench,
            "other",
            "consumer",
            "orders",
            Duration::from_secs(10),
        );
        assert_eq!(tombstones(&bench.log, end), [22, 21, 20, 19, 17, 23]);
        assert_eq!(bench.groups.foreign.len(), 2, "app2 stays");

        let Response::DeleteGroup(result) =
            bench.call("admin", 2, Request::DeleteGroup("app2".into()))
        else {
            panic!("a response of another type");
        };
        assert_eq!(result.error_code, ErrorCode::NONE);
        assert!(bench.replayed().foreign.is_empty());
    }
}
