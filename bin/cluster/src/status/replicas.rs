//! Names the replicas that serve, and yet need attention.

use trialog_extension::report::replica::{Concern, ConcernReport};
use trialog_terminal::output::{joined, plain};

use super::Probes;
use super::cluster::{Cluster, Problem};

/// Records that were set aside are only a note: after a power loss they are usually uncommitted.
pub fn check(cluster: &mut Cluster, probes: &Probes) {
    for (broker, probe) in probes {
        for report in probe.iter().flat_map(|probe| &probe.concerns) {
            let list = match report.concern {
                Concern::Damaged | Concern::Suspect | Concern::ReadOnly => &mut cluster.problems,
                Concern::TailSetAside => &mut cluster.notes,
            };
            list.push(problem(*broker, report));
        }
    }
}

fn awaited(brokers: &[i32]) -> String {
    match brokers {
        [] => "another replica".to_owned(),
        [broker] => format!("broker {broker}"),
        _ => format!("the brokers {}", joined(brokers)),
    }
}

fn problem(broker: i32, report: &ConcernReport) -> Problem {
    let mut names = plain(&report.examples.join(", ")).to_string();
    if report.count > report.examples.len() {
        names += &format!(" and {} more", report.count - report.examples.len());
    }
    let (what, to_do) = match report.concern {
        Concern::Damaged => (
            format!("Broker {broker} has corrupt or missing records in {names}."),
            "It repairs a replica once enough others are in sync; its log names the file. A last replica serves its other records, but consumers, followers and coordinators stop at the damage. For that, stop the broker and run `trialog recover --partitions`, or, unless the topic is compacted, give up all older records too with `trialog topic delete-records`.",
        ),
        Concern::Suspect => (
            format!("Broker {broker} had corrupt records in {names}."),
            "It is verifying those segments again. Repeat this command in a minute.",
        ),
        Concern::ReadOnly => (
            format!(
                "Broker {broker} serves only reads of {names}: it has restarted, and waits for {} to confirm its log. Consumer groups may wait too.",
                awaited(&report.awaited)
            ),
            "Start the missing brokers: they may have acknowledged records that this one lacks. If they are lost for good, `trialog cluster elect --unclean` ends the wait, and gives up those records. Then reassign the partitions, or lower min.insync.replicas.",
        ),
        Concern::TailSetAside => (
            format!(
                "Warning: broker {broker} has set aside records of {names} that the leader lacked. If the leader's disk was damaged, some may have been acknowledged."
            ),
            "Read the files trialog-tail-* of those partitions with `trialog dump`, and then remove them.",
        ),
    };
    Problem {
        what,
        to_do: to_do.to_owned(),
    }
}
