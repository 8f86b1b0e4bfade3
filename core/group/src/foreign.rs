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

    /// Whether a share or streams group has records under `id`.
    pub(super) fn has_foreign_group(&self, id: &str) -> bool {
        let has_records = |record_type: &i16| {
            !self
                .foreign_keys(foreign_key(*record_type, id, &[]))
                .is_empty()
        };
        !self.foreign.is_empty() && TOMBSTONE_ORDER.iter().flatten().any(has_records)
    }

    /// Frees `id` for a member whose join is valid. Kafka cannot load a partition in which a consumer group has the id of such a group.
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
        if !self.has_foreign_group(id) {
            return false;
        }
        let key = |record_type: i16, member: &[u8]| foreign_key(record_type, id, member);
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
        true
    }

    fn foreign_keys(&self, prefix: Vec<u8>) -> Vec<Bytes> {
        let prefix = Bytes::from(prefix);
        let keys = self.foreign.range(prefix.clone()..).map(|(key, _)| key);
        keys.take_while(|key| key.starts_with(&prefix))
            .cloned()
            .collect()
    }
}

/// The key of a record of group `id`; a prefix of it if the encoded `member` id is left out.
fn foreign_key(record_type: i16, id: &str, member: &[u8]) -> Vec<u8> {
    // No key has a longer id, and none has a negative length.
    let length = i16::try_from(id.len()).unwrap_or(-1);
    [
        &record_type.to_be_bytes(),
        &length.to_be_bytes(),
        id.as_bytes(),
        member,
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use trialog_wire::join_group_request::JoinGroupRequestProtocol;
    use trialog_wire::{
        ConsumerGroupHeartbeatRequest, ErrorCode, GroupRecordKey, JoinGroupRequest,
        StreamsGroupMemberMetadataKey, StreamsGroupMetadataKey,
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

    /// The records of the streams groups `app`, `app2` and `other`.
    fn streams_groups() -> impl Iterator<Item = Record> {
        let keys = ["app", "app2", "other"].into_iter().flat_map(streams_group);
        keys.map(|key| {
            let key = GroupRecordKey::decode(key).expect("a key");
            let value = match key {
                GroupRecordKey::StreamsGroupMetadata(_) => {
                    trialog_wire::StreamsGroupMetadataValue::default().into()
                }
                _ => trialog_wire::StreamsGroupMemberMetadataValue::default().into(),
            };
            crate::encode(&key, Some(&(value, 0)))
        })
    }

    #[test]
    fn a_rejected_join_leaves_a_streams_group_alone() {
        let mut bench = bench(&[]);
        bench.log.extend(streams_groups());
        bench.restart();
        bench.image.features.insert("group.version".into(), 1);
        // The offset makes `app` an empty classic group too.
        commit(&mut bench, "app", &[("orders", 0, 5)]);
        let end = bench.log.len();
        let flaws: [fn(&mut JoinGroupRequest); 3] = [
            |join| join.member_id = "unknown".into(),
            |join| join.session_timeout_ms = 1,
            |join| join.protocols.clear(),
        ];
        for group in ["app", "other"] {
            for flaw in flaws {
                let mut request = JoinGroupRequest {
                    group_id: group.into(),
                    session_timeout_ms: 10_000,
                    protocol_type: "consumer".into(),
                    protocols: vec![JoinGroupRequestProtocol::default()],
                    ..Default::default()
                };
                flaw(&mut request);
                bench.call("client", 3, Request::JoinGroup(request));
            }
            // A leave, a join without a subscription, and a heartbeat of an unknown member.
            for member_epoch in [-1, 0, 1] {
                let request = ConsumerGroupHeartbeatRequest {
                    group_id: group.into(),
                    member_id: "unknown".into(),
                    member_epoch,
                    ..Default::default()
                };
                bench.call("client", 1, Request::ConsumerGroupHeartbeat(request));
            }
        }
        assert_eq!((bench.log.len(), bench.groups.foreign.len()), (end, 6));
    }

    #[test]
    fn a_group_that_takes_the_id_of_a_streams_group_deletes_its_records_first() {
        let mut bench = bench(&[]);
        bench.log.extend(streams_groups());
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
