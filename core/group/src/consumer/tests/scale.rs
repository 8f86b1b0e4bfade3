//! Costs must grow at most linearly with the size of a group.

use trialog_base::mutant::Mutants;

use super::*;
use crate::testing::listed;

#[test]
fn a_thousand_members_are_assigned_once_a_second_and_not_once_a_member() {
    let mut fleet = Fleet::new(&[], &[("t", 1000)]);
    // With any unrelated mutant, the bench skips its replay check after every step.
    fleet.bench.mutants = Mutants::only(trialog_base::Mutant::AcceptStaleToken);
    for number in 0..1000 {
        fleet.join(&format!("m{number:03}"), &["t"]);
    }
    for _ in 0..3 {
        fleet.round();
        fleet.check_owners();
    }
    assert_eq!(fleet.state(), "Stable");
    assert!(fleet.partition_counts().iter().all(|count| *count == 1));
    let written = fleet.bench.log.len();
    assert!(written < 8000, "{written} records");
    assert_eq!(listed(&fleet.bench.groups), listed(&fleet.bench.replayed()));
    fleet.round();
    assert_eq!(fleet.bench.log.len(), written);
}
