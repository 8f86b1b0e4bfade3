//! Puts parts of the metadata into words, for the messages of violations.

use trialog_metadata::Partition;
use trialog_sim_base::text::plain;
use trialog_wire::wire::RegisterBrokerRecord;

/// The leader and the replicas of a partition.
#[must_use]
pub fn assignment(state: &Partition) -> String {
    format!(
        "leader {}, ISR {:?}, ELR {:?}, replicas {:?}, adding {:?}, removing {:?}",
        state.leader,
        state.isr,
        state.elr,
        state.replicas,
        state.adding_replicas,
        state.removing_replicas
    )
}

/// Every field of a partition, if it exists.
#[must_use]
pub fn partition(state: Option<&Partition>) -> String {
    let Some(state) = state else {
        return "no such partition".to_owned();
    };
    format!(
        "{}, last known ELR {:?}, leader epoch {}, partition epoch {}, recovery state {}, directories {}",
        assignment(state),
        state.last_known_elr,
        state.leader_epoch,
        state.partition_epoch,
        state.leader_recovery_state,
        plain(&state.directories)
    )
}

/// The parts of a broker's registration that later records change, if it has one.
#[must_use]
pub fn broker(registration: Option<&RegisterBrokerRecord>) -> String {
    let Some(broker) = registration else {
        return "no registration".to_owned();
    };
    format!(
        "broker epoch {}, {}{}, directories {}, cordoned {}",
        broker.broker_epoch,
        if broker.fenced { "fenced" } else { "unfenced" },
        if broker.in_controlled_shutdown {
            ", shutting down"
        } else {
            ""
        },
        plain(&broker.log_dirs),
        plain(&broker.cordoned_log_dirs)
    )
}
