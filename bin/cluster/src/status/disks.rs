//! Names the disks that limit their broker. That is only a note, since producers just slow down.
//! A full journal volume is a problem, since the broker may not start again.

use trialog_extension::report::disk::{Disk, LONG_WAIT};
use trialog_terminal::output::plain;

use super::Probes;
use super::cluster::{Cluster, Problem};

/// Less is a burst, such as the creation of a topic.
const SATURATED_PERCENT_MIN: u64 = 50;

pub fn check(cluster: &mut Cluster, probes: &Probes) {
    for (broker, probe) in probes {
        let disks = probe.iter().flat_map(|probe| &probe.disks);
        if let Some(full) = disks.clone().find(|disk| disk.is_journal_full) {
            cluster.problems.push(full_journal(*broker, full));
        }
        let saturated = disks.filter(|disk| disk.saturated_percent >= SATURATED_PERCENT_MIN);
        cluster
            .notes
            .extend(saturated.map(|disk| note(*broker, disk)));
    }
}

fn full_journal(broker: i32, disk: &Disk) -> Problem {
    Problem {
        what: format!(
            "The journal volume of broker {broker}, with {}, is full. Commits can be slower, and its next start may wait for space.",
            plain(&disk.journal_path)
        ),
        to_do: "Enlarge the volume of trialog.journal.dir, or remove other files from it. Keep the journal's files.".to_owned(),
    }
}

fn note(broker: i32, disk: &Disk) -> Problem {
    let (paths, second_volume) = if disk.journal_path == disk.path {
        (
            disk.path.clone(),
            " give the journal its own volume with trialog.journal.dir,",
        )
    } else {
        (format!("{} or of {}", disk.path, disk.journal_path), "")
    };
    Problem {
        what: format!(
            "Warning: the disk of {} limits broker {broker}. For {} % of the last seconds, writes waited {} ms or longer for it.",
            plain(&paths),
            disk.saturated_percent,
            LONG_WAIT.as_millis()
        ),
        to_do: format!(
            "Unless the broker is short of CPU, raise the volume's throughput or IOPS,{second_volume} or add brokers."
        ),
    }
}
