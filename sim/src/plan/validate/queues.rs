//! Checks the queues of a plan.

use trialog_base::config::{Config, broker_key};
use trialog_sim_client::queue::Queue;

use super::{Checked, Field, MetadataVersion, PARTITIONS_MAX, Plan, client, millis, top};
use crate::plan::draw::is_set_in;

pub(super) fn queue(field: &Field<'_>, queue: &Queue, plan: &Plan, config: &Config) -> Checked {
    let brokers = plan.cluster.brokers as i16;
    field.within("partitions", queue.partitions, 1..=10)?;
    field.within("replication_factor", queue.replication_factor, 1..=brokers)?;
    field.require(
        "members",
        queue.is_complete(),
        "expected one owner and at least one worker",
    )?;
    let is_durable = !config.unclean_leader_election_enable()
        && !is_set_in(&plan.properties, "flush.ms")
        && !is_set_in(&plan.properties, "flush.messages");
    let is_supported = plan.cluster.metadata_version == MetadataVersion::Latest
        && "dlq.".starts_with(config.errors_deadletterqueue_topic_name_prefix());
    field.require("members", is_durable && is_supported, "expected the latest metadata_version, and brokers without log.flush.interval.*, unclean elections or their own prefix for dead-letter topics")?;
    // The bound on progress covers the timeouts.
    for (key, range) in [
        (
            broker_key::SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR,
            1..=brokers.into(),
        ),
        (
            broker_key::SHARE_COORDINATOR_STATE_TOPIC_NUM_PARTITIONS,
            1..=PARTITIONS_MAX.into(),
        ),
        (broker_key::GROUP_SHARE_SESSION_TIMEOUT_MS, 3_000..=10_000),
        (
            broker_key::GROUP_SHARE_RECORD_LOCK_DURATION_MS,
            1_000..=10_000,
        ),
        (broker_key::GROUP_SHARE_ASSIGNMENT_INTERVAL_MS, 0..=5_000),
    ] {
        top("properties").within(key.name, config.get(key), range)?;
    }
    for (index, member) in queue.members.iter().enumerate() {
        let field = field.get("members").at(index);
        client(&field, member.id, member.connection, 0)?;
        field.within("rarity", member.rarity, 0..=1000)?;
        field.within("interval", member.interval, millis(50, 2000))?;
    }
    Ok(())
}
