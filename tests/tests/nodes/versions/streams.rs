//! The streams group APIs.

use trialog_tests::streams::{describe, join, stateless};
use trialog_wire::wire::{
    ErrorCode, StreamsGroupDescribeRequest, StreamsGroupTopologyDescriptionUpdateRequest,
};

use super::Caller;

pub fn joined(caller: &mut Caller) {
    describe(&mut caller.client, "streams");
    caller.each_of_ours(
        |_| join("streams", "thread", stateless("t")),
        |_, response| {
            assert!(
                response.error_code == ErrorCode::NONE && response.member_epoch > 0,
                "{response:?}"
            )
        },
    );
    caller.each_of_ours(
        |_| StreamsGroupDescribeRequest {
            group_ids: vec!["streams".into()],
            ..Default::default()
        },
        |_, response| assert_eq!(response.groups[0].members[0].process_id, "thread"),
    );
    caller.each_of_ours(
        |_| StreamsGroupTopologyDescriptionUpdateRequest {
            group_id: "streams".into(),
            member_id: "thread".into(),
            ..Default::default()
        },
        |_, response| assert_eq!(response.error_code, ErrorCode::UNSUPPORTED_VERSION),
    );
}
