//! The defaults of replication: what a controller may decide where no property does.

use trialog_base::config::{BrokerKey, broker_key, tiering};
use trialog_extension::Owner;
use trialog_extension::entry::StateKey;
use trialog_extension::replication::Growth;
use trialog_metadata::{OFFSETS_TOPIC, Partition, Resource, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use trialog_sim_base::text::plain;
use trialog_sim_model::moves::is_fully_cordoned;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::ConfigRecord;

use super::assignments::{is_reassigning, target_replicas};
use super::metadata::{Metadata, is_subset, minus};
use super::{Checked, Context, ensure};

/// A new cluster stores a minimum ISR of 2, unless the controller's file has one. Only a topic
/// with fewer than three replicas gets a lower one from the controller.
pub(super) fn check_config(cx: Context<'_>, metadata: &Metadata, record: &ConfigRecord) -> Checked {
    let key = broker_key::MIN_INSYNC_REPLICAS;
    let is_new_cluster = metadata.brokers.is_empty() && cx.node.image().metadata_version() == 0;
    if is_new_cluster && record.name == key.name {
        let expected = setting(cx, key).unwrap_or(2).to_string();
        ensure!(
            record.value.as_deref() == Some(&expected),
            Isr,
            "the new cluster stores the minimum ISR {} instead of {expected}",
            plain(&record.value)
        );
    }
    if record.name == key.name && record.value.as_deref() == Some(Owner::LOWERED_MIN_ISR) {
        let name = &record.resource_name;
        let partitions = metadata.partitions.iter();
        let partitions = partitions.filter(|(id, _)| metadata.name(id.0) == *name);
        let original = partitions.map(|(_, each)| minus(&each.replicas, &each.adding_replicas));
        ensure!(
            original.map(|replicas| replicas.len()).min() < Some(3),
            Isr,
            "{name} gets a minimum ISR of 1, although each of its partitions has three replicas"
        );
    }
    Ok(())
}

/// The replication factor of a topic that requests none, unless a property sets it.
pub(super) fn derived_factor(cx: Context<'_>, metadata: &Metadata) -> Option<usize> {
    let brokers = metadata.brokers.values();
    let brokers = brokers.filter(|broker| !is_fully_cordoned(broker)).count();
    let is_set = setting(cx, broker_key::DEFAULT_REPLICATION_FACTOR).is_some();
    (!is_set).then_some(brokers.min(3))
}

/// The property for the replication factor of an internal topic.
pub(super) fn internal_factor(name: &str) -> Option<BrokerKey<i64>> {
    Some(match name {
        OFFSETS_TOPIC => broker_key::OFFSETS_TOPIC_REPLICATION_FACTOR,
        TRANSACTIONS_TOPIC => broker_key::TRANSACTION_STATE_LOG_REPLICATION_FACTOR,
        SHARE_STATE_TOPIC => broker_key::SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR,
        tiering::METADATA_TOPIC => {
            broker_key::RLMM_CONFIG_REMOTE_LOG_METADATA_TOPIC_REPLICATION_FACTOR
        }
        _ => return None,
    })
}

/// The target of the change, if the controller may start it without a request. It only adds active
/// brokers, up to three replicas, to an internal topic or to one that awaits so many.
pub(super) fn growth(
    cx: Context<'_>,
    metadata: &Metadata,
    topic: Uuid,
    before: &Partition,
    after: &Partition,
) -> Option<Vec<i32>> {
    let target = target_replicas(after);
    let added = minus(&target, &before.replicas);
    if added.is_empty() || is_reassigning(before) || !is_subset(&before.replicas, &target) {
        return None;
    }
    let cluster = metadata.configs.get(&Resource::all_brokers());
    let state = cluster.and_then(|all| all.get(&StateKey::Growth(topic).to_string()));
    let factor = match state.map(|state| Growth::decode(state)) {
        Some(Some(Growth::Pending(factor))) => factor.min(3),
        Some(_) => return None,
        None => {
            let key = internal_factor(&metadata.name(topic))?;
            (cx.machine.property(key) >= 3).then_some(3)?
        }
    };
    let are_active = added.iter().all(|id| metadata.is_active(*id));
    (are_active && target.len() <= factor).then_some(target)
}

fn setting(cx: Context<'_>, key: BrokerKey<i64>) -> Option<i64> {
    let is_set = cx.machine.properties().contains_key(key.name);
    is_set.then(|| cx.machine.property(key))
}
