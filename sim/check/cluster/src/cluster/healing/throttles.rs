//! The controller throttles its moves, removes those throttles, and changes no others.

use trialog_extension::balance::Move;
use trialog_metadata::Resource;
use trialog_sim_base::text::plain;
use trialog_sim_model::moves::{
    FOLLOWER, controller_throttle, is_throttle, lists, operator_entries,
};

use crate::cluster::metadata::{Metadata, minus};
use crate::cluster::{Checked, ensure};

/// Checks a property that the controller sets to `new` without a request.
pub(super) fn check_change(
    metadata: &Metadata,
    resource: &Resource,
    name: &str,
    new: Option<&str>,
) -> Checked {
    let old = value(metadata, resource, name);
    ensure!(
        is_throttle(name)
            && name.starts_with(FOLLOWER)
            && operator_entries(old) == operator_entries(new),
        SelfHealing,
        "the controller changes an operator's {name} of {} from {} to {}",
        plain(&resource.name),
        plain(&old),
        plain(&new)
    );
    let is_override = resource.kind == Resource::BROKER
        && new.is_some()
        && value(metadata, &Resource::all_brokers(), name).is_some();
    ensure!(
        !is_override,
        SelfHealing,
        "the controller overrides the cluster's {name} on broker {}",
        resource.name
    );
    Ok(())
}

/// The target of a move has a rate, and its topic lists the new replica.
pub(super) fn check_throttled(metadata: &Metadata, step: &Move) -> Checked {
    let topic = Resource::topic(metadata.name(step.topic_id));
    let list = value(metadata, &topic, "follower.replication.throttled.replicas");
    let has_rate = |level| value(metadata, &level, "follower.replication.throttled.rate").is_some();
    for id in minus(&step.to, &step.from) {
        ensure!(
            list.is_some_and(|list| lists(list, step.index, id))
                && (has_rate(Resource::broker(id)) || has_rate(Resource::all_brokers())),
            SelfHealing,
            "the controller's move to {} has no throttle on broker {id}",
            plain(&step.to)
        );
    }
    Ok(())
}

pub(super) fn check_removed(metadata: &Metadata) -> Checked {
    let left = controller_throttle(&metadata.configs);
    ensure!(
        left.is_none(),
        SelfHealing,
        "the controller's last move has ended, but it leaves {}",
        left.unwrap_or_default()
    );
    Ok(())
}

fn value<'a>(metadata: &'a Metadata, resource: &Resource, name: &str) -> Option<&'a str> {
    metadata
        .configs
        .get(resource)?
        .get(name)
        .map(String::as_str)
}
