//! Combines the options, the plan and the configuration file into the settings of a run.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::path::Path;

use trialog_chaos::faults::{Disruption, Kind, Selection};
use trialog_chaos::library::Library;
use trialog_chaos::plan::Plan;
use trialog_chaos::rule::{Check, IdField, Origin, OutputChecks, Rule, Sink};
use trialog_chaos::{RecoveryLimits, Settings};
use trialog_runs::Span;
use trialog_runs::source::{read_config, read_text, warn_of_ineffective_properties};
use trialog_sim::clock::SECOND;
use trialog_sim::hosted::Layout;
use trialog_sim::hosted::Topic;
use trialog_terminal::exit::{self, Failure};

use super::args::Args;
use super::feed;

const DEFAULT_DURATION: u64 = 60 * SECOND;
const DEFAULT_RECOVERY: RecoveryLimits = RecoveryLimits {
    timeout: 90 * SECOND,
    after_passing: 10 * SECOND,
};

/// The plan of `--plan`, or an empty one.
pub fn plan(args: &Args) -> Result<Plan, Failure> {
    args.plan
        .as_deref()
        .map_or_else(|| Ok(Plan::default()), read_plan)
}

pub fn read_plan(path: &Path) -> Result<Plan, Failure> {
    read_text(path)?
        .parse()
        .map_err(|why| Failure::config(format_args!("invalid plan {}: {why}", path.display())))
}

/// That of the options, that of the plan, or a random one.
pub fn seed(args: &Args, plan: &Plan) -> u64 {
    let seed = args.seed.or(plan.seed);
    seed.unwrap_or_else(|| rand::random::<u32>().into())
}

pub fn of(args: &Args, plan: &Plan) -> Result<Settings, Failure> {
    let args = &*without_random_faults(args, plan);
    if plan.has_clients {
        exit::say("the plan's `clients` are not started: the application takes their place");
    }
    let (layout, topics, faults) = (layout(args, plan)?, topics(args, plan), faults(args, plan)?);
    warn_of_ineffective_properties(
        layout
            .properties()
            .keys()
            .chain(topics.iter().flat_map(|topic| topic.configs.keys())),
    );
    let duration = args
        .duration
        .map(Span::nanos)
        .or(plan.duration.map(|duration| duration.0))
        .or(faults.duration_max())
        .or(faults.cover_within.map(|limit| limit.min(DEFAULT_DURATION)))
        .or((!args.command.is_empty() && !args.test_api).then_some(DEFAULT_DURATION));
    if faults.cover_within.is_some() && faults.cover_within < duration {
        return Err(Failure::usage(
            "the limit of --until-covered is below the duration; see --duration",
        ));
    }
    faults
        .validate(layout.nodes(), duration)
        .and_then(|()| faults.validate_anchors(args.instances.into(), args.feed.is_some()))
        .map_err(Failure::config)?;
    let seed = seed(args, plan);
    feed::validate_inputs(&args.inputs())?;
    let outputs = outputs(args)?;
    let rule = rule(args)?;
    let feed = feed::of(args, seed, faults.cover_within.or(duration))?;
    if let Some((rule, feed)) = rule.as_ref().zip(feed.as_ref())
        && matches!(rule.origin, Origin::Topics(_))
    {
        feed::require_unique_ids(feed, &args.record_id())?;
    }
    Ok(Settings {
        seed,
        outputs,
        rule,
        feed,
        layout,
        topics,
        faults,
        duration,
        recovery: args
            .recovery
            .map_or(DEFAULT_RECOVERY, |time| RecoveryLimits {
                timeout: time.nanos(),
                after_passing: time.nanos(),
            }),
        check: args.check_command.as_ref().map(|_| Check {
            inputs: args.inputs(),
        }),
        instances: args.instances.into(),
        calls: args.dependencies.settings()?,
        id_field: args.record_id(),
        allowed: args.allow.clone(),
        library: args.library.as_deref().and_then(Library::named),
        keeps_payloads: args.record_payloads,
    })
}

/// A user replays a saved plan by adding `--plan` to the command that found it. That command's
/// choice of random faults must neither add to the plan nor cut it short.
fn without_random_faults<'a>(args: &'a Args, plan: &Plan) -> Cow<'a, Args> {
    let has_choice = args.duration.is_some()
        || args.until_covered.is_some()
        || !args.disrupt.is_empty()
        || !args.faults.is_empty();
    if plan.tail.is_none() || !has_choice {
        return Cow::Borrowed(args);
    }
    exit::say(
        "the plan has a `tail`, so --duration, --until-covered, --disrupt and --faults have no effect",
    );
    let mut args = args.clone();
    args.duration = None;
    args.until_covered = None;
    args.disrupt.clear();
    args.faults.clear();
    Cow::Owned(args)
}

fn rule(args: &Args) -> Result<Option<Rule>, Failure> {
    let mut sinks = Vec::from_iter(args.output.iter().cloned().map(Sink::Topic));
    sinks.extend(args.processed.as_ref().map(|_| Sink::File));
    let has_list = args.processed_command.is_some() || args.processed_by_test;
    sinks.extend(has_list.then_some(Sink::Command));
    let is_listed = args.expected.is_some() || args.expected_command.is_some();
    let origin = match args.inputs() {
        inputs if is_listed => Origin::List { inputs },
        inputs if !inputs.topics.is_empty() && !sinks.is_empty() => Origin::Topics(inputs),
        _ => return Ok(None),
    };
    if args.input.iter().any(|input| args.output.contains(input)) {
        return Err(Failure::usage(
            "--input and --output must be different topics",
        ));
    }
    if args.feed_keys.is_some() && matches!(args.id_field, IdField::Key) {
        return Err(Failure::usage(
            "with --feed-keys, a key does not identify a record; add --match value or --match header:id",
        ));
    }
    Ok(Some(Rule {
        origin,
        sinks,
        is_fan_out: args.fan_out,
        is_exactly_once: args.expect == "exactly-once",
        may_drop: args.may_drop.clone(),
    }))
}

fn outputs(args: &Args) -> Result<OutputChecks, Failure> {
    if BTreeSet::from_iter(&args.output).len() < args.output.len() {
        return Err(Failure::usage("--output names a topic twice"));
    }
    if args.ordered && matches!(args.id_field, IdField::Key) {
        return Err(Failure::usage(
            "--ordered compares the records of one key, so they need another id; add --match value or --match header:NAME",
        ));
    }
    Ok(OutputChecks {
        topics: args.output.clone(),
        is_unique: args.unique,
        is_ordered: args.ordered,
        has_several_ids: args.several_ids,
    })
}

fn layout(args: &Args, plan: &Plan) -> Result<Layout, Failure> {
    let mut properties = plan.properties.clone();
    if let Some(path) = &args.config {
        properties.extend(read_config(path, false)?.0);
    }
    properties.extend(
        args.overrides
            .iter()
            .map(|flag| (flag.name().to_owned(), flag.value().to_owned())),
    );
    if properties.contains_key("acks") {
        return Err(Failure::usage(
            "acks is a setting of the application; -X sets broker properties",
        ));
    }
    Layout::new(
        args.nodes.or(plan.nodes).unwrap_or(3),
        &plan.cluster,
        properties,
        args.config.is_some(),
    )
    .map_err(|error| Failure::config(format_args!("invalid settings: {error}")))
}

fn topics(args: &Args, plan: &Plan) -> Vec<Topic> {
    let mut topics = args.topic.clone();
    let of_rule = args.input.iter().chain(&args.output).map(|name| Topic {
        name: name.clone(),
        ..Topic::default()
    });
    for topic in plan.topics.iter().cloned().chain(of_rule) {
        if topics.iter().all(|known| known.name != topic.name) {
            topics.push(topic);
        }
    }
    topics
}

/// As in a simulation, `--faults` filters the faults of a plan, and otherwise replaces the default ones.
fn faults(args: &Args, plan: &Plan) -> Result<Selection, Failure> {
    let [only, without] = [&args.faults, &args.without]
        .map(|lists| BTreeSet::from_iter(lists.iter().flatten().copied()));
    let is_selected =
        |kind: &Kind| (only.is_empty() || only.contains(kind)) && !kind.involves(&without);
    let kinds = plan.kinds.clone().unwrap_or_else(|| {
        if only.is_empty() {
            let mut kinds = Kind::defaults();
            if !args.dependencies.dependency.is_empty() {
                kinds.extend(Kind::OF_DEPENDENCIES);
            }
            kinds
        } else {
            only.clone()
        }
    });
    let disruptions = args
        .disrupt
        .iter()
        .flat_map(|how| Kind::select(&format!("instance-{how}")))
        .flatten();
    let selection = Selection {
        tail: plan.tail.map(|tail| tail.0),
        has_exposed_finding: plan.exposed.is_some(),
        cover_within: args.until_covered.map(Span::nanos),
        kinds: kinds
            .into_iter()
            .filter(is_selected)
            .chain(disruptions.filter(|kind| !kind.involves(&without)))
            .collect(),
        timed: plan
            .faults
            .iter()
            .filter(|fault| is_selected(&fault.kind))
            .cloned()
            .collect(),
    };
    let all = Vec::from_iter(
        selection
            .kinds
            .iter()
            .chain(selection.timed.iter().map(|fault| &fault.kind)),
    );
    if all.is_empty() && !args.test_api {
        return Err(Failure::config(
            "the plan, --faults and --without leave no fault to inject",
        ));
    }
    for kind in all {
        require_commands(args, *kind).map_err(Failure::usage)?;
    }
    Ok(selection)
}

/// Rejects a fault of an instance that the run has no means to inject.
pub fn require_commands(args: &Args, kind: Kind) -> Result<(), String> {
    let commands = &args.commands;
    let lacks = |command: &Option<String>| commands.start_command.is_some() && command.is_none();
    let needed = match kind {
        Kind::Instance(_) if args.command.is_empty() => "a command to run",
        Kind::Instance(Disruption::Pause) if lacks(&commands.pause_command) => "--pause-command",
        Kind::Instance(Disruption::Restart) if lacks(&commands.stop_command) => "--stop-command",
        _ => return Ok(()),
    };
    Err(format!("{} needs {needed}", kind.name()))
}
