//! A scenario's output changes with each mutant that a `# Broken by NAME` line names.

use trialog_core::mutant::{self, Mutant};
use trialog_sim::script::Scenario;
use trialog_tests::broker::full_or_smoke;

use crate::simulation::scenarios::scenarios;

/// The mutants in a scenario's `# Broken by` lines.
fn mutants(scenario: &str) -> impl Iterator<Item = Mutant> {
    let names = scenario
        .lines()
        .filter_map(|line| line.strip_prefix("# Broken by "));
    names.map(|name| {
        let known = mutant::ALL.into_iter().find(|known| known.name() == name);
        known.unwrap_or_else(|| panic!("{name} is no mutant"))
    })
}

#[test]
fn a_scenario_detects_its_mutants() {
    let mut checked = 0;
    for path in scenarios().into_iter().step_by(full_or_smoke(1, 3)) {
        let written = std::fs::read_to_string(&path).expect("a scenario");
        for mutant in mutants(&written) {
            let detects = Scenario::parse(&written).and_then(|scenario| scenario.detects(mutant));
            assert_eq!(
                detects,
                Ok(true),
                "{} does not detect {}",
                path.display(),
                mutant.name()
            );
            checked += 1;
        }
    }
    assert!(checked > 0, "no scenario names a mutant");
}
