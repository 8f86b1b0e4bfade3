//! `trialog sim mutants --list`: describes mutants, as text or as JSON.

use trialog_core::mutant::Mutant;
use trialog_sim::mutants::{self, SearchWorld};
use trialog_terminal::exit::{self, Failure};

const COLUMNS: usize = 100;
const INDENT: &str = "    ";

/// Describes the mutants of `only`, or all if that is empty.
pub fn print(only: &[Mutant], json: bool) -> Result<(), Failure> {
    for mutant in mutants::all().filter(|mutant| only.is_empty() || only.contains(mutant)) {
        if json {
            exit::print(object(mutant))?;
        } else {
            exit::print(paragraph(mutant))?;
        }
    }
    Ok(())
}

fn object(mutant: Mutant) -> serde_json::Value {
    let (world, nodes) = match mutants::world(mutant) {
        SearchWorld::Nodes(nodes) => ("nodes", Some(nodes)),
        SearchWorld::Small(name) => (name, None),
    };
    let why_missed = mutants::why_missed(mutant);
    serde_json::json!({
        "mutant": mutant.name(),
        "description": mutants::description(mutant),
        "world": world,
        "nodes": nodes,
        "expected_invariants": invariants(mutant),
        "default": why_missed.is_none(),
        "why_missed": why_missed,
    })
}

/// Only the first line, which has the name, is not indented.
fn paragraph(mutant: Mutant) -> String {
    let world = match mutants::world(mutant) {
        SearchWorld::Nodes(1) => "1 node".to_owned(),
        SearchWorld::Nodes(nodes) => format!("{nodes} nodes"),
        SearchWorld::Small(name) => name.to_owned(),
    };
    let mut search = format!("World: {world}.");
    let invariants = invariants(mutant);
    if !invariants.is_empty() {
        search += &format!(" Expected to violate: {}.", invariants.join(", "));
    }
    let mut lines = vec![mutant.name().to_owned()];
    lines.extend(wrap(mutants::description(mutant)));
    lines.extend(wrap(&search));
    if let Some(why) = mutants::why_missed(mutant) {
        lines.extend(wrap(&format!("Needs --only: {why}")));
    }
    lines.join("\n")
}

fn invariants(mutant: Mutant) -> Vec<&'static str> {
    let expected = mutants::expected(mutant).iter();
    expected.map(|invariant| invariant.name()).collect()
}

fn wrap(text: &str) -> Vec<String> {
    trialog_terminal::layout::wrap(text, COLUMNS, INDENT, INDENT)
}
