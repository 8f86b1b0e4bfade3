//! Counts the committed changes of dynamic properties that give one another value.
//!
//! Setting a property to the value that it inherits is no change, and neither is the creation or
//! deletion of a topic. It reads the metadata, so it covers all clients.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::config::{Config, table};
use trialog_metadata::{Image, Resource};
use trialog_sim_base::net::MachineId;
use trialog_sim_client::admin::properties::Owner;
use trialog_sim_env::{Actor, Hook, Signal};
use trialog_wire::ids::{Offset, Uuid};

use crate::world::host::{Env, Simulation};

type Configs = BTreeMap<Resource, BTreeMap<String, String>>;

#[derive(Clone, Debug, Default)]
pub struct PropertyChanges {
    /// The offset of the newest image so far, to which `topics` and `configs` belong.
    offset: Option<Offset>,
    topics: BTreeSet<Uuid>,
    configs: Configs,
    counts: BTreeMap<String, u64>,
}

impl Actor<Simulation> for PropertyChanges {
    fn hooks(&self) -> &'static [Hook] {
        &[Hook::Stepped]
    }

    fn observe(&mut self, env: &mut Env, machine: MachineId, _: &mut Signal<'_>) {
        let machine = &env.machines[machine];
        if let Some(node) = machine.node()
            && Some(node.image().offset) > self.offset
        {
            self.follow(node.image(), machine.config(), node.config());
        }
    }
}

impl PropertyChanges {
    /// The number of changes by [`Owner::label`].
    pub fn counts(&self) -> &BTreeMap<String, u64> {
        &self.counts
    }

    /// `file` is `server.properties`, and `current` includes the dynamic properties.
    fn follow(&mut self, image: &Image, file: &Config, current: &Config) {
        if self.configs != image.configs {
            let before = std::mem::replace(&mut self.configs, image.configs.clone());
            for resource in BTreeSet::from_iter(before.keys().chain(image.configs.keys())) {
                let topic = image.topics.id(&resource.name);
                let is_lasting = topic.is_some_and(|id| self.topics.contains(&id));
                match resource.kind {
                    Resource::BROKER => self.count(Owner::Broker, resource, &before, file),
                    Resource::GROUP => self.count(Owner::Group, resource, &before, current),
                    Resource::TOPIC if is_lasting => {
                        self.count(Owner::Topic, resource, &before, current);
                    }
                    _ => {}
                }
            }
        }
        self.offset = Some(image.offset);
        self.topics = image.topics.iter().map(|topic| topic.id).collect();
    }

    fn count(&mut self, owner: Owner, resource: &Resource, before: &Configs, config: &Config) {
        let (old, new) = (before.get(resource), self.configs.get(resource));
        if old == new {
            return;
        }
        let defaults = self.configs.get(&Resource::all_brokers());
        let defaults = defaults.filter(|_| owner == Owner::Broker && !resource.name.is_empty());
        for name in BTreeSet::from_iter(old.into_iter().chain(new).flat_map(BTreeMap::keys)) {
            let Some(index) = table::position(owner.table(), name) else {
                continue;
            };
            let row = &owner.table()[index];
            let [from, to] = [old, new].map(|set| {
                let mut levels = set.into_iter().chain(defaults);
                let value = levels.find_map(|level| row.parse(level.get(name)?).ok());
                value.unwrap_or_else(|| owner.inherited(config, row))
            });
            if from.text() != to.text() {
                *self.counts.entry(owner.label(name)).or_default() += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Template;

    #[test]
    fn only_another_value_counts() {
        let plan = Template::default().draw(1).expect("a plan");
        let config = plan.cluster.config(&plan.properties).expect("valid");
        let (mut changes, mut image) = (PropertyChanges::default(), Image::default());
        // The first is the default of `log.retention.hours`.
        let counts = [Some("604800000"), Some("5"), Some("05"), None].map(|value| {
            let entry = value.map(|value| ("log.retention.ms".to_owned(), value.to_owned()));
            let properties = BTreeMap::from_iter(entry);
            image.configs.insert(Resource::all_brokers(), properties);
            changes.follow(&image, &config, &config);
            changes.counts().get("broker:log.retention.ms").copied()
        });
        assert_eq!(counts, [None, Some(1), Some(1), Some(2)]);
    }
}
