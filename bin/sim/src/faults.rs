//! `trialog sim faults`: lists and explains the kinds of fault.

use trialog_runs::source;
use trialog_sim::faults::{Fault, Scope};
use trialog_terminal::exit::{self, Failure};

use super::summary;

/// The arguments of `trialog sim faults`.
#[derive(clap::Args)]
pub struct Args {
    /// Only these kinds or families.
    #[arg(value_name = "KIND|FAMILY", value_delimiter = ',', value_parser = source::selection)]
    names: Vec<String>,
    /// One JSON object per kind on stdout.
    #[arg(long)]
    json: bool,
}

pub fn run(args: &Args) -> Result<(), Failure> {
    let mut table = summary::table(&["kind", "family", "nodes", "fields in a plan", "effect"]);
    for kind in Fault::ALL {
        let (name, spec, family) = (kind.name(), kind.spec(), kind.spec().family.name());
        if !args.names.is_empty()
            && !args
                .names
                .iter()
                .any(|requested| requested == name || requested == family)
        {
            continue;
        }
        let mut fields = match spec.scope {
            Scope::Node => vec!["node"],
            Scope::Link => vec!["node", "peer"],
            Scope::Client => vec!["client"],
            Scope::Any => Vec::new(),
        };
        fields.extend(spec.duration_ms.map(|_| "duration"));
        let involves: Vec<&str> = spec.involves.iter().map(|step| step.name()).collect();
        if args.json {
            exit::print(
                serde_json::json!({"kind": name, "family": family, "nodes_min": spec.nodes_min, "fields": fields, "involves": involves, "effect": spec.effect}),
            )?;
        }
        let steps = if involves.is_empty() {
            String::new()
        } else {
            format!(" Involves {}.", involves.join(", "))
        };
        table.add_row([
            name,
            family,
            &format!("{}+", spec.nodes_min),
            &fields.join(", "),
            &format!("{}{steps}", spec.effect),
        ]);
    }
    if args.json {
        Ok(())
    } else {
        exit::print(table.trim_fmt())
    }
}
