//! Requests that a producer sends right after an `acks=1` acknowledgement, while the broker is still syncing the write.

use trialog_sim_base::ids::TopicPartition;
use trialog_sim_base::names::topic_name;
use trialog_wire::wire::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use trialog_wire::wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use trialog_wire::wire::{DeleteRecordsRequest, ListOffsetsRequest};

use super::{Producer, Tag};
use crate::Cx;

/// Only logs up to this length are emptied, so that most records stay to be checked.
const DELETED_MAX: i64 = 40;

impl Producer {
    /// Sometimes requests the end offset of `tp`, or deletes its records below the acknowledged `end`.
    pub(super) fn probe_end(&mut self, cx: &mut Cx<'_>, tp: TopicPartition, end: i64) {
        if self.stopped || !self.session.is_up() {
            return;
        }
        let may_delete = self.settings.trimmed_topics.contains(&tp.topic)
            && end <= DELETED_MAX
            && !cx.checker.topics.is_replicated(tp);
        match cx.below(8, 90) {
            0 => {
                let partition = ListOffsetsPartition {
                    partition_index: tp.index,
                    timestamp: -1,
                    ..Default::default()
                };
                let topic = ListOffsetsTopic {
                    name: topic_name(tp.topic).into(),
                    partitions: vec![partition],
                    ..Default::default()
                };
                let request = ListOffsetsRequest {
                    replica_id: -1,
                    topics: vec![topic],
                    ..Default::default()
                };
                self.session.request(cx, &request, Tag::Probe);
            }
            1 | 2 if may_delete => {
                cx.checker.partitions.may_delete(tp, end);
                let partition = DeleteRecordsPartition {
                    partition_index: tp.index,
                    offset: end,
                    ..Default::default()
                };
                let topic = DeleteRecordsTopic {
                    name: topic_name(tp.topic).into(),
                    partitions: vec![partition],
                    ..Default::default()
                };
                let request = DeleteRecordsRequest {
                    topics: vec![topic],
                    ..Default::default()
                };
                self.session.request(cx, &request, Tag::Probe);
            }
            _ => {}
        }
    }
}
