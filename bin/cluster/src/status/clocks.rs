//! Names the brokers whose clocks are wrong. That is only a note, since nothing expires early.

use trialog_terminal::output::plain;

use super::Probes;
use super::cluster::{Cluster, Problem};

pub fn check(cluster: &mut Cluster, probes: &Probes) {
    let clocks = probes.values().flatten().flat_map(|probe| &probe.clock);
    let warnings = clocks.filter_map(|clock| clock.warning.as_deref());
    cluster.notes.extend(warnings.map(|warning| Problem {
        what: format!("Warning: {}", plain(warning).replacen("The", "the", 1)),
        to_do: "Check the time on the machine. If it is wrong, correct it before you restart the node, and keep it synchronized with NTP.".to_owned(),
    }));
}
