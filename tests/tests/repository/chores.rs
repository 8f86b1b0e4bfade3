//! The chores that CI does not run keep up with the code.

use std::process::Command;
use std::time::Duration;

use trialog_tests::broker::{root, run};

#[test]
fn the_property_sweep_has_values_for_every_effective_property() {
    let mut sweep = Command::new(root().join("tests/chore"));
    // Without a seed, it only checks its table. The variable keeps it from building a binary.
    sweep.args(["property-sweep", "--seeds", "1..0"]);
    sweep.env("TRIALOG_BINARY", "unused");
    let output = run(&mut sweep, Duration::from_secs(60));
    assert_eq!(output.trim(), "0 alarms in 0 seeds");
}
