//! Makes the controller's replication throttles (KIP-73) match its running moves.
//!
//! Its own values have the [`THROTTLE_MARK`], and it changes no others. An operator's rate applies
//! instead of `trialog.balance.rate`.

use trialog_base::balance::{Move, State, THROTTLE_MARK, is_controller_throttle};
use trialog_base::collect::set_of;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_metadata::{Image, Resource, Topic};
use trialog_wire::{ConfigRecord, MetadataRecord, Str};

use crate::Controller;
use crate::configs::VALUE_BYTES_MAX;
use crate::instrumentation::Mutant;

/// The properties of one side of replication, and the brokers of a move that are on it.
struct Side {
    rate: &'static str,
    list: &'static str,
    brokers: fn(&Move) -> Vec<i32>,
}

const SIDES: [Side; 2] = [
    Side {
        rate: "leader.replication.throttled.rate",
        list: "leader.replication.throttled.replicas",
        brokers: |step| step.from.clone(),
    },
    Side {
        rate: "follower.replication.throttled.rate",
        list: "follower.replication.throttled.replicas",
        brokers: |step| Vec::from_iter(step.added()),
    },
];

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

    let mut records = Vec::new();
    for side in &SIDES {
        let topics = topics.iter().filter_map(|id| image.topics.by_id(*id));
        records.extend(topics.filter_map(|topic| side.list_change(image, topic, after)));
        records.extend(
            brokers
                .iter()
                .filter_map(|id| side.rate_change(cx, controller, *id, after)),
        );
    }
    records
}

impl Side {
    fn list_change(&self, image: &Image, topic: &Topic, state: &State) -> Option<MetadataRecord> {
        let resource = Resource::topic(topic.name.clone());
        let list = image
            .config(&resource)
            .get(self.list)
            .map_or("", String::as_str);
        // The wildcard covers all replicas, and must stand alone.
        if list.trim() == "*" {
            return None;
        }
        let is_foreign = |entry: &&str| !entry.trim().is_empty() && !is_controller_throttle(entry);
        let mut entries = Vec::from_iter(list.split(',').filter(is_foreign).map(str::to_owned));
        let steps = state.running.iter().map(|running| &running.step);
        for step in steps.filter(|step| step.topic_id == topic.id) {
            let entry = |broker| format!("{THROTTLE_MARK}{}:{broker}", step.index);
            entries.extend((self.brokers)(step).into_iter().map(entry));
        }
        config_change(image, resource, self.list, entries.join(","))
    }

    /// All brokers have the rate while any move runs. A broker whose rate is set again forgets its debt.
    fn rate_change(
        &self,
        cx: &mut Cx,
        controller: &Controller,
        broker: i32,
        state: &State,
    ) -> Option<MetadataRecord> {
        let (image, resource) = (&controller.image, Resource::broker(broker));
        let present = image.config(&resource).get(self.rate);
        let is_foreign = present.is_some_and(|rate| !is_controller_throttle(rate));
        mutate!(cx.mutants, Mutant::ReplaceOperatorRate => let is_foreign = false);
        if is_foreign {
            return None;
        }
        let has_default = image
            .config(&Resource::all_brokers())
            .contains_key(self.rate);
        let is_needed =
            !state.running.is_empty() && !has_default && image.brokers.contains_key(&broker);
        let rate = is_needed.then(|| {
            format!(
                "{THROTTLE_MARK}{}",
                controller.config.trialog_balance_rate()
            )
        });
        config_change(image, resource, self.rate, rate.unwrap_or_default())
    }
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
