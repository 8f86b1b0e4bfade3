//! What an operator does to a stopped application. The coordinator rejects most of it while the group has members.

use trialog_sim_base::message;
use trialog_wire::wire::OffsetCommitRequest;

use super::{Application, STATEFUL};
use crate::Cx;
use crate::session::Session;

/// No member commits this partition, so only the group's subscription keeps its offset from expiring.
pub(super) const IDLE_PARTITION: i32 = 0;

/// Sends one request.
pub(super) fn intervene<T>(
    cx: &mut Cx<'_>,
    session: &mut Session<T>,
    application: &Application,
    tag: T,
) {
    let group_id = application.group();
    match cx.below(4, 7) {
        0 => session.request(
            cx,
            &message!(DeleteGroupsRequest {
                groups_names: vec![group_id]
            }),
            tag,
        ),
        // The first request of the classic protocol, which leaves an empty classic group.
        1 => {
            let protocols = vec![message!(join_group_request::JoinGroupRequestProtocol {
                name: "stream".into()
            })];
            let request = message!(JoinGroupRequest {
                group_id,
                session_timeout_ms: 2000,
                protocol_type: "consumer".into(),
                protocols
            });
            session.request_in(cx, 5, &request, tag)
        }
        _ => {
            let request = OffsetCommitRequest {
                retention_time_ms: 2000,
                ..commit(cx, application, STATEFUL, [IDLE_PARTITION])
            };
            session.request_in(cx, 4, &request, tag)
        }
    };
}

/// Deletes the internal topics, as the application reset tool does after a source topic has grown.
pub(super) fn reset<T>(
    cx: &mut Cx<'_>,
    session: &mut Session<T>,
    application: &Application,
    tag: T,
) {
    let request = message!(DeleteTopicsRequest {
        topic_names: application.internal_topics().into(),
        timeout_ms: 5000
    });
    session.request_in(cx, 5, &request, tag);
}

/// A commit for these tasks of a subtopology, without a member.
pub(super) fn commit(
    cx: &Cx<'_>,
    application: &Application,
    subtopology: &str,
    tasks: impl IntoIterator<Item = i32>,
) -> OffsetCommitRequest {
    let partitions = tasks.into_iter().map(|partition_index| {
        message!(offset_commit_request::OffsetCommitRequestPartition {
            partition_index,
            committed_offset: cx.wall_ms
        })
    });
    let topic = message!(offset_commit_request::OffsetCommitRequestTopic {
        name: application.input(subtopology),
        partitions: partitions.collect()
    });
    message!(OffsetCommitRequest {
        group_id: application.group(),
        topics: vec![topic]
    })
}
