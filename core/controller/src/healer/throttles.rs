//! Makes the controller's replication throttles (KIP-73) match its running moves.
//!
//! It changes only the values of which it is the [`Owner`]. An operator's rate applies
//! instead of `trialog.balance.rate`.
//!
//! Only the targets are throttled. A leader's throttle would also count the traffic of its in-sync
//! followers, so a busy partition would never finish. It would also hold an original replica that
//! restarts, and with it every write that needs that replica.

use trialog_base::collect::set_of;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_extension::Owner;
use trialog_extension::balance::State;
use trialog_metadata::{Image, Resource, Topic};
use trialog_wire::{ConfigRecord, MetadataRecord, Str};

use crate::Controller;
use crate::configs::VALUE_BYTES_MAX;
use crate::instrumentation::Mutant;

const RATE: &str = "follower.replication.throttled.rate";
const LIST: &str = "follower.replication.throttled.replicas";

/// The records that turn the throttles for `before` into those for `after`.
pub(super) fn changes(
    cx: &mut Cx,
    controller: &Controller,
    before: &State,
    after: &State,
) -> Vec<MetadataRecord> {
    let image = &controller.image;
    let topics = set_of(
        before
            .running
            .iter()
            .chain(&after.running)
            .map(|each| each.step.topic_id),
    );
    if topics.is_empty() {
        return Vec::new();
    }
    mutate!(cx.mutants, Mutant::LeaveBalanceThrottle if after.running.is_empty() => return Vec::new());
    // An unregistered broker keeps its properties.
    let configured = image
        .configs
        .range(Resource::all_brokers()..)
        .map(|(resource, _)| resource);
    let configured = configured.take_while(|resource| resource.kind == Resource::BROKER);
    let configured = configured.filter_map(|resource| resource.name.parse().ok());
    let brokers = set_of(image.brokers.keys().copied().chain(configured));

    let topics = topics.iter().filter_map(|id| image.topics.by_id(*id));
    let lists = topics.filter_map(|topic| list_change(image, topic, after));
    let rates = brokers
        .iter()
        .filter_map(|id| rate_change(cx, controller, *id, after));
    lists.chain(rates).collect()
}

fn list_change(image: &Image, topic: &Topic, state: &State) -> Option<MetadataRecord> {
    let resource = Resource::topic(topic.name.clone());
    let list = image.config(&resource).get(LIST).map_or("", String::as_str);
    // The wildcard covers all replicas, and must stand alone.
    if list.trim() == "*" {
        return None;
    }
    let is_foreign =
        |entry: &&str| !entry.trim().is_empty() && Owner::of_throttle(entry) != Owner::Controller;
    let mut entries = Vec::from_iter(list.split(',').filter(is_foreign).map(str::to_owned));
    let steps = state.running.iter().map(|running| &running.step);
    for step in steps.filter(|step| step.topic_id == topic.id) {
        let entry = |broker| Owner::Controller.entry(step.index, broker);
        entries.extend(step.added().map(entry));
    }
    config_change(image, resource, LIST, entries.join(","))
}

/// A target keeps its rate while any move runs, because a new rate clears its debt.
fn rate_change(
    cx: &mut Cx,
    controller: &Controller,
    broker: i32,
    state: &State,
) -> Option<MetadataRecord> {
    let (image, resource) = (&controller.image, Resource::broker(broker));
    let present = image.config(&resource).get(RATE);
    let is_foreign = present.is_some_and(|rate| Owner::of_throttle(rate) != Owner::Controller);
    mutate!(cx.mutants, Mutant::ReplaceOperatorRate => let is_foreign = false);
    if is_foreign {
        return None;
    }
    let has_default = image.config(&Resource::all_brokers()).contains_key(RATE);
    let is_target = state
        .running
        .iter()
        .any(|each| each.step.added() == Some(broker));
    let is_needed = !has_default && (is_target || (present.is_some() && !state.running.is_empty()));
    let rate = is_needed.then(|| Owner::Controller.rate(controller.config.trialog_balance_rate()));
    config_change(image, resource, RATE, rate.unwrap_or_default())
}

/// The record that sets a property, or deletes it if `value` is empty. `None` if the property has
/// that value already, or no record can hold it.
pub(super) fn config_change(
    image: &Image,
    resource: Resource,
    name: &'static str,
    value: String,
) -> Option<MetadataRecord> {
    let present = image.config(&resource).get(name).map_or("", String::as_str);
    (present != value && value.len() <= VALUE_BYTES_MAX).then(|| {
        MetadataRecord::from(ConfigRecord {
            resource_type: resource.kind,
            resource_name: resource.name,
            name: name.into(),
            value: (!value.is_empty()).then(|| Str::from(value)),
            ..Default::default()
        })
    })
}
