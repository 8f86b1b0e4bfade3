//! Cordoned log directories (KIP-1066): brokers report them, the controller records them, and no new replica is placed in one.

use trialog_base::config::broker_key;
use trialog_metadata::{Partition, Resource};
use trialog_sim_base::text::plain;
use trialog_sim_machine::root_at;
use trialog_sim_model::moves::is_fully_cordoned;
use trialog_wire::ids::{NodeId, Uuid};
use trialog_wire::wire::BrokerHeartbeatRequest;

use super::metadata::Metadata;
use super::{Checked, Context, ensure};

/// Checks a heartbeat that describes the broker's present image.
pub(super) fn check_report(cx: Context<'_>, request: &BrokerHeartbeatRequest) -> Checked {
    let (image, store) = (cx.node.image(), cx.node.store());
    let configs = image.config(&Resource::broker(cx.id));
    // A broker that is stopping, or that fences its previous incarnation, reports nothing.
    let Some(entries) = configs
        .get(broker_key::CORDONED_LOG_DIRS.name)
        .filter(|_| !request.want_fence)
    else {
        return Ok(());
    };
    let reported = request.cordoned_log_dirs.as_deref().unwrap_or_default();
    for dir in 0..cx.machine.config().log_dirs().len() {
        let is_cordoned =
            entries == "*" || entries.split(',').any(|path| root_at(path) == Some(dir));
        ensure!(
            !store.directory_online(dir)
                || store
                    .directory_id(dir)
                    .is_none_or(|id| reported.contains(&id) == is_cordoned),
            Assignment,
            "broker {} has cordoned {entries}, but its heartbeat reports {}",
            cx.id,
            plain(reported)
        );
    }
    Ok(())
}

/// Checks the registration once the controller has written everything that a heartbeat caused.
pub(super) fn check_recorded(metadata: &Metadata, request: &BrokerHeartbeatRequest) -> Checked {
    let broker = metadata.brokers.get(&request.broker_id);
    let broker = broker.filter(|broker| broker.broker_epoch == request.broker_epoch);
    let Some((broker, reported)) = broker.zip(request.cordoned_log_dirs.as_ref()) else {
        return Ok(());
    };
    let recorded = broker.cordoned_log_dirs.as_deref().unwrap_or_default();
    let agrees = |dir: &Uuid| reported.contains(dir) == recorded.contains(dir);
    ensure!(
        broker.log_dirs.iter().all(agrees),
        Assignment,
        "broker {} has reported the cordoned directories {}, but its registration has {}",
        broker.broker_id,
        plain(reported),
        plain(recorded)
    );
    Ok(())
}

/// Checks the replicas of `after` that are not among `before`.
pub(super) fn check_new_replicas(
    metadata: &Metadata,
    before: &[i32],
    after: &Partition,
) -> Checked {
    let added = after.replicas.iter().filter(|id| !before.contains(id));
    for broker in added.filter_map(|id| metadata.brokers.get(id)) {
        let cordoned = broker.cordoned_log_dirs.as_deref().unwrap_or_default();
        let directory = after.directory(NodeId(broker.broker_id));
        ensure!(
            !is_fully_cordoned(broker) && directory.is_none_or(|id| !cordoned.contains(&id)),
            Assignment,
            "the new replica on broker {} is in a cordoned log directory",
            broker.broker_id
        );
    }
    Ok(())
}
