//! Combines the options, the plan and the configuration file into the settings of a run.

use std::collections::BTreeSet;

use trialog_chaos::Settings;
use trialog_chaos::faults::{Kind, Selection};
use trialog_chaos::plan::Plan;
use trialog_chaos::rule::{Feed, Rule, Sink};
use trialog_sim::clock::SECOND;
use trialog_sim::hosted::Layout;
use trialog_sim::hosted::Topic;

use super::args::Args;
use crate::exit::{self, Failure};
use crate::sim::Span;
use crate::sim::source::{read_config, read_text, warn_of_ineffective_properties};

pub fn of(args: &Args) -> Result<Settings, Failure> {
    let plan = match &args.plan {
        Some(path) => read_text(path)?.parse().map_err(|why| {
            Failure::config(format_args!("invalid plan {}: {why}", path.display()))
        })?,
        None => Plan::default(),
    };
    if plan.has_clients {
        exit::say("the plan's `clients` are not started: the application takes their place");
    }
    let (layout, topics, faults) = (
        layout(args, &plan)?,
        topics(args, &plan),
        faults(args, &plan)?,
    );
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
        .or((!args.command.is_empty()).then_some(60 * SECOND));
    faults
        .validate(layout.nodes(), duration)
        .map_err(Failure::config)?;
    if args.output.is_some() && args.output == args.input {
        return Err(Failure::usage(
            "--input and --output must be different topics",
        ));
    }
    let sink = args
        .output
        .clone()
        .map(Sink::Topic)
        .or(args.processed.as_ref().map(|_| Sink::File));
    Ok(Settings {
        seed: args
            .seed
            .or(plan.seed)
            .unwrap_or_else(|| rand::random::<u32>().into()),
        layout,
        topics,
        faults,
        duration,
        recovery: args.recovery.nanos(),
        instances: args.instances.into(),
        rule: args.input.clone().zip(sink).map(|(input, sink)| Rule {
            input,
            sink,
            is_exactly_once: args.expect == "exactly-once",
        }),
        id_field: args.id_field.clone(),
        feed: args.input.clone().zip(args.feed).map(|(topic, rate)| Feed {
            topic,
            rate,
            value: args.feed_value.clone(),
        }),
        allowed: args.allow.clone(),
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
            Kind::defaults()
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
    match all.iter().find(|kind| matches!(kind, Kind::Instance(_))) {
        _ if all.is_empty() => Err(Failure::config(
            "the plan, --faults and --without leave no fault to inject",
        )),
        Some(kind) if args.command.is_empty() => Err(Failure::usage(format!(
            "{} needs a command to run",
            kind.name()
        ))),
        _ => Ok(selection),
    }
}
