//! A group that has rebalanced for years before the run. Its records are the first of the log.

use trialog_coordinator::Record;
use trialog_group::Groups;
use trialog_sim_base::choice::Draws;
use trialog_sim_base::clock::EPOCH_MS;
use trialog_sim_base::message;
use trialog_sim_check_coordinator::groups::OldGroup;
use trialog_sim_harness::coordinator::Coordinator;
use trialog_wire::wire::{GroupRecordKey, GroupRecordValue, Str};

use crate::checker::GroupChecker;
use crate::member::GROUPS;

/// The run passes 15 or 16 bits, or any sum of two epochs overflows. It does not reach `i32::MAX`,
/// which takes 68 years at one rebalance a second.
const EPOCHS: [i32; 3] = [(1 << 15) - 3, (1 << 16) - 3, i32::MAX - 10_000];
/// The version in which Kafka writes a classic group.
const CLASSIC_VERSION: i16 = 3;

/// Gives half of the seeds an old group.
pub fn inherit(seed: u64, coordinator: &mut Coordinator<Groups, GroupChecker>) {
    let mut draws = Draws::new(seed, "old group", 0);
    let (id, epoch) = (Str::from(GROUPS[0]), draws.pick(&EPOCHS));
    let (kind, group) = match draws.below(4) {
        0 => (
            "classic",
            OldGroup::Classic {
                generation: epoch,
                empty_since_ms: EPOCH_MS,
            },
        ),
        1 => ("consumer", OldGroup::Consumer(epoch)),
        _ => return,
    };
    coordinator.runtime.note(format_args!(
        "the log has the empty {kind} group {id} in epoch {epoch}"
    ));
    coordinator.inherit(records(&id, group), |checker, epoch, end| {
        checker.0.inherit(id.clone(), group, epoch, end)
    });
}

fn records(id: &Str, group: OldGroup) -> Vec<Record> {
    match group {
        OldGroup::Classic {
            generation,
            empty_since_ms,
        } => {
            let key = message!(GroupMetadataKey { group: id.clone() });
            let value = message!(GroupMetadataValue {
                protocol_type: "consumer".into(),
                generation,
                protocol: None,
                leader: None,
                current_state_timestamp: empty_since_ms
            });
            vec![record(key.into(), value.into(), CLASSIC_VERSION)]
        }
        OldGroup::Consumer(epoch) => {
            let key = message!(ConsumerGroupMetadataKey {
                group_id: id.clone()
            });
            let value = message!(ConsumerGroupMetadataValue { epoch });
            let target_key = message!(ConsumerGroupTargetAssignmentMetadataKey {
                group_id: id.clone()
            });
            let target = message!(ConsumerGroupTargetAssignmentMetadataValue {
                assignment_epoch: epoch
            });
            vec![
                record(key.into(), value.into(), 0),
                record(target_key.into(), target.into(), 0),
            ]
        }
    }
}

fn record(key: GroupRecordKey, value: GroupRecordValue, version: i16) -> Record {
    Record {
        key: key.encode().expect("a valid key"),
        value: Some(value.encode(version).expect("a valid value")),
    }
}
