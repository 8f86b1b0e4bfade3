//! Names the properties that one broker's file omits and the others set. That is only a note,
//! because a rolling restart that changes the files waits for a healthy status.

use trialog_terminal::output::plain;

use super::Probes;
use super::cluster::{Cluster, Problem};

pub fn check(cluster: &mut Cluster, probes: &Probes) {
    let warnings = probes.values().flatten().flat_map(|probe| &probe.omissions);
    cluster.notes.extend(warnings.map(|warning| Problem {
        what: format!("Warning: {}", plain(warning).replacen("The", "the", 1)),
        to_do: "Give the property the same value in the files of all brokers, and restart those whose file has changed.".to_owned(),
    }));
}
