//! Finds the error codes in a response, and the partition that each concerns.

use trialog_core::node::Node;
use trialog_log::LogView;
use trialog_metadata::{Image, Partition, Topic};
use trialog_sim_model::coverage::error_codes;
use trialog_sim_model::traffic::Reply;
use trialog_wire::ids::{LogId, PartitionIndex, Uuid};
use trialog_wire::wire::{self, ErrorCode, Str};

use super::case::Case;
use super::coordinators;

/// A partition as a message names it: the name is empty, or the id is zero.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    pub name: Str,
    pub id: Uuid,
    pub index: i32,
}

impl Target {
    pub fn new(name: &Str, id: Uuid, index: i32) -> Target {
        Target {
            name: name.clone(),
            id,
            index,
        }
    }

    pub fn topic<'a>(&self, image: &'a Image) -> Option<&'a Topic> {
        if self.id == Uuid::ZERO {
            image.topics.by_name(&self.name)
        } else {
            image.topics.by_id(self.id)
        }
    }

    pub fn state<'a>(&self, image: &'a Image) -> Option<&'a Partition> {
        self.topic(image)?.partitions.get(&self.index)
    }

    pub fn log(&self, node: &Node) -> Option<LogId> {
        let id = self.topic(node.image())?.id;
        Some(node.partitions().find(id, PartitionIndex(self.index))?.log)
    }

    pub fn view<'a>(&self, node: &'a Node) -> Option<LogView<'a>> {
        node.store().view(self.log(node)?)
    }
}

/// Each error of a response, with the partitions of which one must explain it. For a coordinator
/// these are partitions of its internal topic. An error of the entire request has none.
pub(super) fn rejections(case: &Case<'_>, reply: &Reply) -> Vec<(ErrorCode, Vec<Target>)> {
    let mut codes =
        error_codes(reply.call.api, reply.call.version, &reply.frame).unwrap_or_default();
    if codes.is_empty() {
        return Vec::new();
    }
    let mut by_partition = partition_results(reply);
    by_partition.retain(|(code, _)| *code != ErrorCode::NONE);
    // The outermost codes come first.
    codes.truncate(codes.len() - by_partition.len());
    codes.dedup();
    let outer = codes
        .into_iter()
        .map(|code| (code, coordinators::targets(case)));
    let inner = by_partition
        .into_iter()
        .map(|(code, target)| (code, vec![target]));
    outer.chain(inner).collect()
}

fn partition_results(reply: &Reply) -> Vec<(ErrorCode, Target)> {
    let mut results = Vec::new();
    /// A line has the path to the topics, their name and id, and the path to a partition's index.
    macro_rules! collect {
        ($($request:ident: $($path:ident).+ ($($name:ident)?, $($id:ident)?) $partitions:ident.$index:ident;)+) => {$(
            if let Some(response) = reply.decode::<wire::$request>() {
                for topic in std::iter::once(&response)$(.flat_map(|item| &item.$path))+ {
                    for partition in &topic.$partitions {
                        let target = Target {
                            $(name: topic.$name.clone(),)?
                            $(id: topic.$id,)?
                            index: partition.$index,
                            ..Target::default()
                        };
                        results.push((partition.error_code, target));
                    }
                }
            }
        )+};
    }
    collect! {
        ProduceRequest: responses (name, topic_id) partition_responses.index;
        FetchRequest: responses (topic, topic_id) partitions.partition_index;
        ListOffsetsRequest: topics (name,) partitions.partition_index;
        OffsetForLeaderEpochRequest: topics (topic,) partitions.partition;
        DeleteRecordsRequest: topics (name,) partitions.partition_index;
        DescribeProducersRequest: topics (name,) partitions.partition_index;
        WriteTxnMarkersRequest: markers.topics (name,) partitions.partition_index;
        AlterPartitionRequest: topics (, topic_id) partitions.partition_index;
        AssignReplicasToDirsRequest: directories.topics (, topic_id) partitions.partition_index;
    }
    for topic in reply
        .decode::<wire::MetadataRequest>()
        .unwrap_or_default()
        .topics
    {
        let name = topic.name.unwrap_or_default();
        // A topic exists exactly if its first partition does.
        results.push((topic.error_code, Target::new(&name, topic.topic_id, 0)));
        for partition in topic.partitions {
            let target = Target::new(&name, topic.topic_id, partition.partition_index);
            results.push((partition.error_code, target));
        }
    }
    results
}
