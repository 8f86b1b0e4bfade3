//! Names the topics that are being imported. They are only notes: a mirror may run for weeks.

use std::collections::BTreeSet;

use super::cluster::{Cluster, Problem, State};
use super::{Probes, Responses};
use crate::imports;

pub fn check(cluster: &mut Cluster, responses: &Responses, probes: &Probes) {
    // Without the metadata, every topic would seem to be missing.
    if responses.metadata.brokers.is_empty() {
        return;
    }
    // A fenced broker may have old properties.
    let mut up = cluster.nodes.iter().filter(|node| node.state == State::Up);
    let sources = up.find_map(|node| probes.get(&node.id)?.as_ref().ok()?.imports.as_ref());
    let Some(sources) = sources else {
        return;
    };
    let names = BTreeSet::from_iter(cluster.topics.iter().map(|topic| topic.name.as_str()));
    cluster.imports = imports::list(sources, |topic| names.contains(topic));
    for note in imports::notes(&cluster.imports) {
        cluster.notes.push(Problem {
            to_do: note.advice(),
            what: note.what,
        });
    }
}
