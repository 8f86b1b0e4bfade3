//! `trialog cluster check`: lists what keeps this release from replacing the nodes of a cluster, and
//! how to clear it. They may run Kafka (a migration) or Trialog (an upgrade). Changes nothing.

mod inventory;
mod rules;
mod settings;

use serde::Serialize;
use trialog_terminal::exit::Failure;
use trialog_terminal::output::{counted, plain};

use crate::options::Options;
use inventory::Inventory;

/// The flags of `trialog cluster check`.
#[derive(clap::Args)]
pub struct Args {
    /// All nodes will be stopped at once, so do not check that the cluster can do without each one.
    #[arg(long)]
    offline: bool,
}

/// Prints the findings. Fails if one of them is a blocker.
pub fn run(args: &Args, options: &Options) -> Result<(), Failure> {
    let inventory = Inventory::read(&mut options.connect()?)?;
    let report = rules::check(&inventory, !args.offline);
    options.print(&report, Report::text)?;
    match report.blockers.is_empty() {
        true => Ok(()),
        false => Err(Failure::failed("")),
    }
}

#[derive(Default, Serialize)]
struct Report {
    #[serde(skip)]
    goal: Goal,
    /// In the order in which they should be cleared.
    blockers: Vec<Finding>,
    /// Changes that the migration brings, and checks that could not run.
    warnings: Vec<Finding>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Goal {
    /// At least one broker runs Kafka.
    #[default]
    Migration,
    Upgrade,
}

#[derive(Serialize)]
struct Finding {
    kind: Kind,
    what: String,
    to_do: String,
    /// Shell commands that clear it.
    commands: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Kind {
    Feature,
    BrokerConfig,
    TopicConfig,
    Availability,
    Import,
}

impl Finding {
    fn new(kind: Kind, what: impl Into<String>, to_do: impl Into<String>) -> Finding {
        Finding {
            kind,
            what: what.into(),
            to_do: to_do.into(),
            commands: Vec::new(),
        }
    }

    fn with_command(mut self, command: String) -> Finding {
        self.commands.push(command);
        self
    }
}

impl Report {
    fn text(&self) -> String {
        let mut text = match self.blockers.len() {
            0 if self.goal == Goal::Upgrade => {
                "Nothing blocks an upgrade to this release.".to_owned()
            }
            0 => "Nothing blocks a migration to Trialog. No feature needs a downgrade.".to_owned(),
            count => format!("Found {}.", counted(count, "blocker")),
        };
        for (label, findings) in [("Blocker", &self.blockers), ("Warning", &self.warnings)] {
            for finding in findings {
                text += &format!(
                    "\n\n{label}: {}\n  {}",
                    plain(&finding.what),
                    plain(&finding.to_do)
                );
                text.extend(
                    finding
                        .commands
                        .iter()
                        .map(|command| format!("\n    {}", plain(command))),
                );
            }
        }
        text
    }
}

#[cfg(test)]
mod tests;
