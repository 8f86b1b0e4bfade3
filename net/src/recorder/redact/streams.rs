//! Redacts the topic properties in the topology of a streams group: in the heartbeat that brings
//! it, in the record that stores it, and in the response that describes it.
//!
//! `--record-payloads` keeps the records of `__consumer_offsets` as they are. The topology then
//! stays in all three places, or a replay would write other records than the recorded node.

use trialog_base::work::UnpackedRecord;
use trialog_wire::wire::{
    GroupRecordKey, GroupRecordValue, StreamsGroupDescribeResponse, StreamsGroupHeartbeatRequest,
};

use super::mask::Mask;
use super::metadata::erase_if_secret;

/// Each of the three messages has its own type of subtopology, with the same fields.
macro_rules! erase_secrets {
    ($mask:expr, $subtopologies:expr) => {
        for subtopology in $subtopologies {
            let changelogs = subtopology.state_changelog_topics.iter();
            let topics = changelogs.chain(&subtopology.repartition_source_topics);
            for config in topics.flat_map(|topic| &topic.topic_configs) {
                erase_if_secret($mask, &config.key, Some(&config.value));
            }
        }
    };
}

pub(super) fn redact_heartbeat(mask: &mut Mask<'_>, request: &StreamsGroupHeartbeatRequest) {
    if let Some(topology) = &request.topology {
        erase_secrets!(mask, &topology.subtopologies);
    }
}

pub(super) fn redact_description(mask: &mut Mask<'_>, response: &StreamsGroupDescribeResponse) {
    for topology in response.groups.iter().flat_map(|group| &group.topology) {
        erase_secrets!(mask, topology.subtopologies.iter().flatten());
    }
}

/// Leaves every record but a topology as it is.
pub(super) fn redact_record(record: &mut UnpackedRecord) {
    let key = record.key.clone().map(GroupRecordKey::decode);
    let (Some(Ok(key @ GroupRecordKey::StreamsGroupTopology(_))), Some(value)) =
        (key, record.value.clone())
    else {
        return;
    };
    let mut mask = Mask::new(&value);
    if let Ok((GroupRecordValue::StreamsGroupTopology(topology), _)) =
        key.decode_value(value.clone())
    {
        erase_secrets!(&mut mask, &topology.subtopologies);
    }
    record.value = Some(mask.finish());
}
