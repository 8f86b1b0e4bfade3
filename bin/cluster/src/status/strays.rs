//! Names the space that strays take, and the repairs that wait for space.

use indicatif::DecimalBytes;
use trialog_extension::report::stray::{Class, StrayReport, WaitingRepair};
use trialog_terminal::output::plain;

use super::Probes;
use super::cluster::{Cluster, Problem};

/// Strays are only notes: a disk that they fill is reported as full.
pub fn check(cluster: &mut Cluster, probes: &Probes) {
    for (broker, probe) in probes {
        for report in probe.iter().map(|probe| &probe.strays) {
            let repairs = report.repairs.iter().map(|repair| problem(*broker, repair));
            cluster.problems.extend(repairs);
            let classes = [
                Class::Earlier,
                Class::Kept,
                Class::Pending,
                Class::Repairing,
            ];
            let notes = classes.map(|class| note(*broker, report, class));
            cluster.notes.extend(notes.into_iter().flatten());
        }
    }
}

fn problem(broker: i32, repair: &WaitingRepair) -> Problem {
    let to_do = if repair.obstacle.is_empty() {
        "The broker frees the space of corrupt logs once other replicas have confirmed their records. If that is not enough, enlarge the disk.".to_owned()
    } else {
        format!(
            "The broker keeps the corrupt log, because {}. Correct that, enlarge the disk, or move segments from its `repairing` directory to another disk.",
            plain(&repair.obstacle)
        )
    };
    Problem {
        what: format!(
            "The repair of {} on broker {broker} waits for {} of free space.",
            plain(&repair.partition),
            DecimalBytes(repair.missing_bytes)
        ),
        to_do,
    }
}

fn note(broker: i32, report: &StrayReport, class: Class) -> Option<Problem> {
    let totals = report.totals.iter().filter(|total| total.class == class);
    let (count, bytes) = totals.fold((0_u64, 0_u64), |(count, bytes), total| {
        (
            count.saturating_add(total.count),
            bytes.saturating_add(total.bytes),
        )
    });
    let command = format!("trialog cluster delete-strays --broker {broker}");
    let (kind, to_do) = match class {
        Class::Earlier => (
            "of an earlier release",
            format!("Unless `trialog recover` has made them the only copies, run `{command}`."),
        ),
        Class::Kept => (
            "that may hold the only copy of some records",
            format!("Read them with `trialog dump`, and then run `{command} --all`."),
        ),
        Class::Pending => (
            "that it no longer uses",
            "It deletes them after trialog.stray.retention.ms, or sooner if it needs the space, once the in-sync replicas have confirmed their records.".to_owned(),
        ),
        Class::Repairing => ("of unfinished repairs", "Leave them in place.".to_owned()),
    };
    let mut listed = report.strays.iter().filter(|stray| stray.class == class);
    let explained = listed
        .find(|stray| matches!(class, Class::Kept | Class::Pending) && !stray.reason.is_empty());
    let example = explained.map(|stray| {
        format!(
            " It keeps {}, because {}.",
            plain(&stray.path),
            plain(&stray.reason)
        )
    });
    let logs = if count == 1 { "log" } else { "logs" };
    (count > 0).then(|| Problem {
        what: format!(
            "Broker {broker} has {} in {count} stray {logs} {kind}.{}",
            DecimalBytes(bytes),
            example.unwrap_or_default()
        ),
        to_do,
    })
}
