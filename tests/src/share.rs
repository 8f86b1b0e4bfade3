//! Requests of the share group APIs, each for partition 0 of its topics, and a share session that sends them.

use std::io::{self, Write};

use trialog_wire::ids::Uuid;
use trialog_wire::wire::{self, ErrorCode, Request};

use crate::authorization::message;
use crate::client::Client;
use crate::transactional::call;
use crate::wait::until;

/// The acknowledgement of a processed record.
pub const ACCEPT: i8 = 1;
/// The acknowledgement of a record that is to be delivered again.
pub const RELEASE: i8 = 2;
/// The acknowledgement of a record that cannot be processed.
pub const REJECT: i8 = 3;

/// An offset and its type of acknowledgement.
pub type Acknowledgement = (i64, i8);

/// A heartbeat with a subscription.
pub fn heartbeat(group: &str, member_epoch: i32, topic: &str) -> wire::ShareGroupHeartbeatRequest {
    message!(ShareGroupHeartbeatRequest {
        group_id: text(group),
        member_id: "member".into(),
        member_epoch,
        subscribed_topic_names: Some(vec![text(topic)])
    })
}

fn text(name: &str) -> wire::Str {
    name.to_owned().into()
}

fn member_id(member: u8) -> Option<wire::Str> {
    Some(Uuid([member + 1; 16]).to_string().into())
}

/// A fetch that does not wait.
pub fn fetch(
    group: &str,
    member: u8,
    share_session_epoch: i32,
    topics: &[Uuid],
) -> wire::ShareFetchRequest {
    let topic = |&topic_id| {
        message!(share_fetch_request::FetchTopic {
            topic_id,
            partitions: vec![Default::default()]
        })
    };
    message!(ShareFetchRequest {
        group_id: Some(text(group)),
        member_id: member_id(member),
        share_session_epoch,
        min_bytes: 1,
        max_records: 1,
        batch_size: 500,
        topics: topics.iter().map(topic).collect()
    })
}

/// The offsets must ascend.
pub fn acknowledge(
    group: &str,
    member: u8,
    share_session_epoch: i32,
    topic_id: Uuid,
    offsets: &[Acknowledgement],
) -> wire::ShareAcknowledgeRequest {
    let runs = offsets
        .chunk_by(|left, right| left.0 + 1 == right.0)
        .map(|run| {
            message!(share_acknowledge_request::AcknowledgementBatch {
                first_offset: run[0].0,
                last_offset: run[run.len() - 1].0,
                acknowledge_types: run.iter().map(|(_, kind)| *kind).collect()
            })
        });
    let partitions = vec![message!(share_acknowledge_request::AcknowledgePartition {
        acknowledgement_batches: runs.collect()
    })];
    message!(ShareAcknowledgeRequest {
        group_id: Some(text(group)),
        member_id: member_id(member),
        share_session_epoch,
        topics: vec![message!(share_acknowledge_request::AcknowledgeTopic {
            topic_id,
            partitions
        })]
    })
}

/// Without topics, it describes all that the group has.
pub fn describe_offsets(
    group: &str,
    topics: Option<&[&str]>,
) -> wire::DescribeShareGroupOffsetsRequest {
    let topic = |name: &&str| {
        message!(
            describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestTopic {
                topic_name: text(name),
                partitions: vec![0]
            }
        )
    };
    let topics = topics.map(|names| names.iter().map(topic).collect());
    let groups = vec![message!(
        describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup {
            group_id: text(group),
            topics
        }
    )];
    message!(DescribeShareGroupOffsetsRequest { groups })
}

/// Creates the group if it is missing.
pub fn alter_offsets(
    group: &str,
    topics: &[&str],
    start_offset: i64,
) -> wire::AlterShareGroupOffsetsRequest {
    let partition = message!(
        alter_share_group_offsets_request::AlterShareGroupOffsetsRequestPartition { start_offset }
    );
    let topic = |name: &&str| {
        message!(
            alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic {
                topic_name: text(name),
                partitions: vec![partition.clone()]
            }
        )
    };
    message!(AlterShareGroupOffsetsRequest {
        group_id: text(group),
        topics: topics.iter().map(topic).collect()
    })
}

/// Deletes the group's state for these topics.
pub fn delete_offsets(group: &str, topics: &[&str]) -> wire::DeleteShareGroupOffsetsRequest {
    let topic = |name: &&str| {
        message!(
            delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic {
                topic_name: text(name)
            }
        )
    };
    message!(DeleteShareGroupOffsetsRequest {
        group_id: text(group),
        topics: topics.iter().map(topic).collect()
    })
}

macro_rules! state_requests {
    ($($function:ident: $request:ident, $module:ident::$topic:ident;)*) => {$(
        /// A request to the share coordinator, in which all epochs and offsets are 0.
        pub fn $function(group: &str, topic_id: Uuid) -> wire::$request {
            let topics = vec![message!($module::$topic { topic_id, partitions: vec![Default::default()] })];
            message!($request { group_id: text(group), topics })
        }
    )*};
}

state_requests! {
    initialize_state: InitializeShareGroupStateRequest, initialize_share_group_state_request::InitializeStateData;
    read_state: ReadShareGroupStateRequest, read_share_group_state_request::ReadStateData;
    write_state: WriteShareGroupStateRequest, write_share_group_state_request::WriteStateData;
    summarize_state: ReadShareGroupStateSummaryRequest, read_share_group_state_summary_request::ReadStateSummaryData;
    delete_state: DeleteShareGroupStateRequest, delete_share_group_state_request::DeleteStateData;
}

/// Sets the start offset of a group on a single node, and returns the topic's id.
pub fn start_at(client: &mut Client, group: &str, topic: &str, offset: i64) -> Uuid {
    let mut id = Uuid::default();
    until("the share group has a start offset", || {
        call(
            client,
            3,
            &message!(FindCoordinatorRequest { key: text(group) }),
        );
        let response = call(client, 0, &alter_offsets(group, &[topic], offset));
        response.responses.iter().any(|topic| {
            id = topic.topic_id;
            topic.partitions[0].error_code == ErrorCode::NONE
        })
    });
    id
}

/// A share session for one partition. The group need not know its member.
pub struct Session {
    client: Client,
    group: String,
    member: u8,
    topic: Uuid,
    /// The epoch of the next request.
    pub epoch: i32,
}

impl Session {
    /// The first fetch opens it.
    pub fn new(client: Client, group: &str, member: u8, topic: Uuid) -> Session {
        Session {
            client,
            group: group.to_owned(),
            member,
            topic,
            epoch: 0,
        }
    }

    fn call<R: Request>(&mut self, request: &R) -> io::Result<R::Response> {
        let frame =
            wire::request_frame(2, 0, Some("tests".into()), request).expect("a valid request");
        self.client.stream().write_all(&frame.to_bytes())?;
        self.epoch += 1;
        Ok(wire::decode_response::<R>(self.client.frame()?, 2)
            .expect("a valid response")
            .1)
    }

    /// Returns the first error, and the offset and delivery count of each acquired record.
    pub fn fetch(
        &mut self,
        max_records: i32,
        is_strict: bool,
    ) -> io::Result<(ErrorCode, Vec<(i64, i16)>)> {
        let request = fetch(&self.group, self.member, self.epoch, &[self.topic]);
        let response = self.call(&wire::ShareFetchRequest {
            max_records,
            max_wait_ms: 50,
            share_acquire_mode: is_strict.into(),
            ..request
        })?;
        let partition = response
            .responses
            .first()
            .and_then(|topic| topic.partitions.first());
        let ranges = partition
            .iter()
            .flat_map(|partition| &partition.acquired_records);
        let records = ranges.flat_map(|range| {
            (range.first_offset..=range.last_offset).map(|offset| (offset, range.delivery_count))
        });
        Ok((
            partition.map_or(response.error_code, |partition| partition.error_code),
            records.collect(),
        ))
    }

    /// Returns the first error.
    pub fn acknowledge(&mut self, offsets: &[Acknowledgement]) -> io::Result<ErrorCode> {
        let response = self.call(&acknowledge(
            &self.group,
            self.member,
            self.epoch,
            self.topic,
            offsets,
        ))?;
        Ok(response
            .responses
            .first()
            .map_or(response.error_code, |topic| topic.partitions[0].error_code))
    }
}
