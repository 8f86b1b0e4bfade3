//! The APIs of share groups and of the share coordinator.

use trialog_tests::share::{self, RELEASE};
use trialog_wire::wire::{ErrorCode, ShareFetchRequest, ShareGroupDescribeRequest};

use super::Caller;

const GROUP: &str = "share";

/// Each version acquires a record of `t`, and releases it.
pub fn consumed(caller: &mut Caller) {
    let topic = share::start_at(&mut caller.client, GROUP, "t", 0);
    caller.each_of_ours(
        |_| share::alter_offsets(GROUP, &["t"], 1),
        |_, response| {
            assert_eq!(
                response.responses[0].partitions[0].error_code,
                ErrorCode::NONE
            )
        },
    );
    caller.each_of_ours(
        |_| share::describe_offsets(GROUP, None),
        |_, response| assert_eq!(response.groups[0].topics[0].partitions[0].start_offset, 1),
    );
    let mut acquired = [0; 3];
    caller.each_of_ours(
        |version| ShareFetchRequest {
            max_wait_ms: 20_000,
            ..share::fetch(GROUP, version as u8, 0, &[topic])
        },
        |version, response| {
            acquired[version as usize] =
                response.responses[0].partitions[0].acquired_records[0].first_offset
        },
    );
    caller.each_of_ours(
        |version| {
            share::acknowledge(
                GROUP,
                version as u8,
                -1,
                topic,
                &[(acquired[version as usize], RELEASE)],
            )
        },
        |_, response| {
            assert_eq!(
                response.responses[0].partitions[0].error_code,
                ErrorCode::NONE
            )
        },
    );
    caller.each_of_ours(
        |_| share::delete_offsets(GROUP, &["t"]),
        |_, response| assert_eq!(response.responses[0].error_code, ErrorCode::NONE),
    );
    caller.each_of_ours(
        |_| share::heartbeat(GROUP, 0, "t"),
        |_, response| assert!(response.member_epoch > 0),
    );
    caller.each_of_ours(
        |_| ShareGroupDescribeRequest {
            group_ids: vec![GROUP.into()],
            ..Default::default()
        },
        |_, response| assert_eq!(response.groups[0].members.len(), 1),
    );
    macro_rules! succeeds {
        ($($request:ident),*) => {$(
            caller.each_of_ours(
                |_| share::$request("state", topic),
                |_, response| assert_eq!(response.results[0].partitions[0].error_code, ErrorCode::NONE),
            );
        )*};
    }
    succeeds!(
        initialize_state,
        read_state,
        write_state,
        summarize_state,
        delete_state
    );
}
