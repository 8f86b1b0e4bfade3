//! The plan that a run saves, and the command that replays it.
//!
//! A user commits the plan, so it has nothing of the command line but the number of nodes. The
//! command has all of that, so only the terminal shows it.

use std::path::Path;

use trialog_base::config::secrets::is_secret;
use trialog_chaos::Report;
use trialog_chaos::plan::Plan;
use trialog_sasl::url;
use trialog_terminal::output::quoted;

use super::args::Args;

/// The name of a run's plan, in its directory or in the folder of a trial.
pub const PLAN: &str = "plan.json";
/// The options that choose a run's faults and seeds, and so give way to a plan. All take a value,
/// which for `--until-covered` is optional.
const REPLACED: [&str; 11] = [
    "--plan",
    "--repeat",
    "--target",
    "--seed",
    "--seeds",
    "--jobs",
    "--duration",
    "--until-covered",
    "--faults",
    "--without",
    "--disrupt",
];

/// The faults of a run, on the cluster of the plan that it was given.
pub fn plan(report: &Report, given: &Plan, args: &Args) -> Plan {
    let mut plan = given.with_only(report.saved_faults());
    plan.is_isolated |= args.worker.is_some();
    plan.nodes = args.nodes.or(given.nodes);
    if let Some(finding) = report.violation() {
        plan.exposed = Some(finding.kind.to_owned());
    }
    let configs = plan.topics.iter_mut().map(|topic| &mut topic.configs);
    for properties in configs.chain([&mut plan.properties]) {
        properties.retain(|name, value| !is_secret(name) && !url::is_secret(name, value));
    }
    plan
}

/// The command of this process, with `plan` in place of its faults.
pub fn command(args: &Args, plan: &Path) -> String {
    let words = std::env::args_os().skip(1);
    let words = Vec::from_iter(words.map(|word| word.to_string_lossy().into_owned()));
    let command = with_plan(&words, &plan.display().to_string());
    // A run rejects the ids of an earlier one. An isolated one does not see them.
    let is_isolated = args.shrink || args.seeds.is_some();
    match args.processed.as_ref().filter(|_| !is_isolated) {
        Some(file) => format!(
            "rm -f -- {}; {command}",
            quoted(&file.display().to_string())
        ),
        None => command,
    }
}

fn with_plan(words: &[String], plan: &str) -> String {
    let end = words.iter().position(|word| word == "--");
    let (options, application) = words.split_at(end.unwrap_or(words.len()));
    let mut kept = vec!["trialog"];
    let mut options = options.iter().map(String::as_str).peekable();
    while let Some(word) = options.next() {
        match word.split_once('=') {
            Some((name, _)) if REPLACED.contains(&name) => {}
            None if REPLACED.contains(&word) => _ = options.next_if(|next| !next.starts_with('-')),
            None if word == "--shrink" => {}
            _ => kept.push(word),
        }
    }
    kept.extend(["--plan", plan]);
    kept.extend(application.iter().map(String::as_str));
    Vec::from_iter(kept.into_iter().map(quoted)).join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_plan_takes_the_place_of_the_options_that_choose_faults() {
        let typed = "chaos --seeds=1..8 --until-covered --shrink --target lost --disrupt kill,pause --input orders \
                     --check-command 'test \"$(wc -l)\" = 3' --until-covered 5m -X a=b \
                     -- app --seed 7 'two words'";
        let command = with_plan(&shlex::split(typed).unwrap(), "my runs/plan.json");
        let expected = "trialog chaos --input orders --check-command 'test \"$(wc -l)\" = 3' -X a=b \
                        --plan 'my runs/plan.json' -- app --seed 7 'two words'";
        assert_eq!(shlex::split(&command), shlex::split(expected));
    }
}
