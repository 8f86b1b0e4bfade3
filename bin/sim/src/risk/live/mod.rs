//! `trialog sim risk -b`: what a running cluster loses with each broker and rack.
//!
//! `read` takes an `inventory`, and is the only part that talks to the cluster. From it, `impact`
//! derives what each failure does, and `remedy` what prevents that. `classes` simulates one small
//! cluster for each class of partitions, and `show` prints it all.

mod classes;
mod impact;
mod inventory;
mod read;
mod remedy;
mod show;
#[cfg(test)]
mod tests;

use serde::Serialize;
use trialog_seeds::{Seeds, print};
use trialog_terminal::exit::{self, Failure};

use super::Args;
use super::outcome::Status;
use classes::Simulation;
use impact::Impact;
use inventory::{Broker, Inventory, Voter};

/// Scripts rely on the field names.
#[derive(Serialize)]
struct Report<'a> {
    cluster_id: &'a str,
    brokers: Vec<&'a Broker>,
    voters: &'a [Voter],
    failures: Vec<Impact>,
    simulations: Vec<Simulation>,
    /// What is wrong already, or will be.
    warnings: Vec<String>,
    /// What could not be read, and so may be missing from the rest.
    gaps: &'a [String],
}

/// Prints the report. Its status is [`Status::NotTested`] if it has gaps.
pub fn run(args: &Args) -> Result<Option<Status>, Failure> {
    let inventory = read::inventory(&mut args.options.connect()?)?;
    let flags = args.options.flags();
    let seeds = args.seeds.unwrap_or(Seeds { first: 1, last: 1 });
    let (mut failures, mut simulations) = (Vec::new(), Vec::new());
    if inventory.is_predictable() {
        failures = impact::of_all(&inventory, &flags);
        simulations = classes::simulate(&inventory, &failures, args, seeds)?;
    }
    let statuses = simulations.iter().map(|simulation| simulation.status);
    let has_gaps = !inventory.gaps.is_empty();
    let status = statuses.chain(has_gaps.then_some(Status::NotTested)).max();
    let report = Report::new(&inventory, failures, simulations);
    if args.options.json {
        exit::print(serde_json::to_string(&report).map_err(Failure::failed)?)?;
    } else {
        print(show::text(&report, &inventory, &flags))?;
    }
    Ok(status)
}

impl<'a> Report<'a> {
    fn new(
        inventory: &'a Inventory,
        failures: Vec<Impact>,
        simulations: Vec<Simulation>,
    ) -> Report<'a> {
        Report {
            cluster_id: &inventory.cluster_id,
            brokers: inventory.brokers.values().collect(),
            voters: &inventory.voters,
            failures,
            simulations,
            warnings: if inventory.is_predictable() {
                impact::warnings(inventory)
            } else {
                Vec::new()
            },
            gaps: &inventory.gaps,
        }
    }
}
