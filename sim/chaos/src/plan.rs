//! Reads and writes the plan of a chaos run. It also reads a plan of `trialog sim`: topics keep their
//! names, and the application takes the place of the clients.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::faults::Scope;
use trialog_sim_base::text::Nanos;
use trialog_sim_env::plan::{Expect, FORMAT, Properties, parse_object};
use trialog_sim_hosted::Topic;

use crate::faults::{Anchor, Kind, Target, TimedFault};
use crate::shrink::Count;

/// The tail of a saved plan. The application gets new input for this long after the last fault.
const SAVED_TAIL: Nanos = Nanos(2 * SECOND);

/// The fields of a plan. Options on the command line take precedence.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// A note for its readers.
    pub description: String,
    /// The seed.
    pub seed: Option<u64>,
    /// The number of nodes.
    pub nodes: Option<usize>,
    /// How long faults are injected.
    pub duration: Option<Nanos>,
    /// The plan has no random faults, and its faults end this long after the last one.
    pub tail: Option<Nanos>,
    /// The run gets a temporary working folder, so that no replay finds the files of an earlier one.
    pub is_isolated: bool,
    /// The kind of finding that its faults have exposed in an earlier run.
    pub exposed: Option<String>,
    /// How often they have reproduced it.
    pub count: Option<Count>,
    /// Roles and hardware; null for the default.
    pub cluster: Value,
    /// Broker properties.
    pub properties: Properties,
    /// The topics to create.
    pub topics: Vec<Topic>,
    /// The kinds of fault that the seed draws from. `None`: the plan lists no faults.
    pub kinds: Option<BTreeSet<Kind>>,
    /// The faults with details.
    pub faults: Vec<TimedFault>,
    /// The plan has simulated clients, which a chaos run does not start.
    pub has_clients: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct PlanFile {
    format: Option<u32>,
    description: String,
    /// A chaos run always expects that no record is lost.
    #[serde(rename = "expect")]
    _expect: Option<Expect>,
    seed: Option<u64>,
    nodes: Option<usize>,
    duration: Option<Nanos>,
    tail: Option<Nanos>,
    isolated: bool,
    exposed: Option<String>,
    count: Option<Count>,
    cluster: Value,
    properties: BTreeMap<String, Value>,
    topics: Vec<TopicEntry>,
    faults: Option<Vec<Value>>,
    clients: Value,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct TopicEntry {
    name: Option<String>,
    id: Option<usize>,
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    configs: BTreeMap<String, Value>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with a `kind`")]
struct FaultEntry {
    kind: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    at: Option<Nanos>,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    peer: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    duration: Option<Nanos>,
    #[serde(skip_serializing_if = "Option::is_none")]
    on: Option<Anchor>,
}

/// Reads one entry of a plan's `faults`.
///
/// # Errors
/// It is invalid. The message names the field.
pub fn parse_fault(entry: &Value) -> Result<TimedFault, String> {
    fault(entry, &[])
}

impl Plan {
    /// A plan for the same cluster that injects only these faults, and ends soon after the last.
    /// It has no seed, because an application that names its state by the seed would find it again.
    #[must_use]
    pub fn with_only(&self, faults: Vec<TimedFault>) -> Plan {
        Plan {
            description: String::new(),
            seed: None,
            duration: None,
            count: None,
            tail: Some(SAVED_TAIL),
            kinds: Some(BTreeSet::new()),
            faults,
            has_clients: false,
            ..self.clone()
        }
    }

    /// The text of its file, with one fault on each line.
    #[must_use]
    pub fn to_json(&self) -> String {
        let topics = self.topics.iter().map(|topic| {
            json!({
                "name": topic.name,
                "partitions": topic.partitions,
                "replication_factor": topic.replication_factor,
                "configs": topic.configs,
            })
        });
        let fields = [
            ("format", json!(FORMAT)),
            ("description", json!(self.description)),
            ("seed", json!(self.seed)),
            ("nodes", json!(self.nodes)),
            ("cluster", self.cluster.clone()),
            ("properties", json!(self.properties)),
            ("topics", topics.collect()),
            ("duration", json!(self.duration)),
            ("tail", json!(self.tail)),
            ("isolated", json!(self.is_isolated)),
            ("exposed", json!(self.exposed)),
            ("count", json!(self.count)),
        ];
        let defaults = [Value::Null, json!(false), json!(""), json!([]), json!({})];
        let fields = fields.iter().filter(|(_, value)| !defaults.contains(value));
        let mut lines = Vec::from_iter(fields.map(|(name, value)| format!("  {name:?}: {value}")));
        if let Some(kinds) = &self.kinds {
            let kinds = kinds.iter().map(|kind| json!(kind.name()).to_string());
            let entries = kinds.chain(self.faults.iter().map(entry_text));
            let entries = Vec::from_iter(entries.map(|entry| format!("\n    {entry}")));
            lines.push(format!("  \"faults\": [{}\n  ]", entries.join(",")));
        }
        format!("{{\n{}\n}}\n", lines.join(",\n"))
    }
}

impl std::str::FromStr for Plan {
    type Err = String;

    fn from_str(text: &str) -> Result<Plan, String> {
        let mut file: PlanFile = decode(&parse_object(text).map_err(|error| error.to_string())?)?;
        if let Some(format) = file.format.filter(|format| *format != FORMAT) {
            return Err(format!(
                "format: this release reads only format {FORMAT}, not {format}"
            ));
        }
        if let Some(count) = file.count
            && !(1..=count.runs).contains(&count.reproductions)
        {
            return Err("count: `reproductions` must be from 1 to `runs`".to_owned());
        }
        let racks = take_rack_names(&mut file.cluster);
        let topics = file
            .topics
            .into_iter()
            .enumerate()
            .map(|(index, topic)| Topic {
                name: topic
                    .name
                    .unwrap_or_else(|| format!("topic-{}", topic.id.unwrap_or(index))),
                partitions: topic.partitions,
                replication_factor: topic.replication_factor,
                configs: properties(topic.configs),
            });
        let (mut kinds, mut faults) = (BTreeSet::new(), Vec::new());
        for (index, entry) in file.faults.iter().flatten().enumerate() {
            let located = |why| format!("faults[{index}]: {why}");
            match entry.as_str() {
                Some(_) if file.tail.is_some() => {
                    let why = "a plan with a `tail` has no random faults, so it needs an object";
                    return Err(located(why.to_owned()));
                }
                Some(name) => kinds.extend(Kind::select(name).map_err(located)?),
                None => faults.push(fault(entry, &racks).map_err(located)?),
            }
        }
        if file.tail.is_some() {
            if faults.is_empty() {
                return Err("faults: a plan with a `tail` needs at least one".to_owned());
            }
            // The plan has no duration from which a time could be drawn.
            for fault in &mut faults {
                fault.at.get_or_insert(0);
            }
        }
        Ok(Plan {
            description: file.description,
            tail: file.tail,
            is_isolated: file.isolated,
            exposed: file.exposed,
            count: file.count,
            seed: file.seed,
            nodes: file.nodes,
            duration: file.duration,
            cluster: file.cluster,
            properties: properties(file.properties),
            topics: topics.collect(),
            kinds: file.faults.map(|_| kinds),
            faults,
            has_clients: !file.clients.is_null(),
        })
    }
}

fn fault(entry: &Value, racks: &[String]) -> Result<TimedFault, String> {
    let mut entry: FaultEntry = decode(entry)?;
    let kind = Kind::select(&entry.kind)
        .map_err(|why| format!("kind: {why}"))?
        .into_iter()
        .find(|kind| kind.name() == entry.kind);
    let kind = kind.ok_or("kind: expected one kind, not a family")?;
    for (field, is_set, applies) in [
        (
            "node",
            entry.node.is_some(),
            matches!(kind.scope(), Scope::Node | Scope::Link),
        ),
        ("peer", entry.peer.is_some(), kind.scope() == Scope::Link),
        (
            "duration",
            entry.duration.is_some(),
            kind.duration_ms().is_some(),
        ),
    ] {
        if is_set && !applies {
            return Err(format!("{} takes no {field}", kind.name()));
        }
    }
    entry.on = entry.on.map(|anchor| anchor.with_implied_request(kind));
    if let Some(anchor) = &entry.on {
        anchor.validate(kind).map_err(|why| format!("on.{why}"))?;
    }
    let target = |field: &str, value: Option<Value>| {
        value
            .map(|value| Target::parse(&text(&value), racks))
            .transpose()
            .map_err(|why| format!("{field}: {why}"))
    };
    Ok(TimedFault {
        kind,
        at: entry.at.map(|at| at.0),
        node: target("node", entry.node)?,
        peer: target("peer", entry.peer)?,
        duration: entry.duration.map(|duration| duration.0),
        on: entry.on,
    })
}

fn entry_text(fault: &TimedFault) -> String {
    let target = |target: &Target| {
        let text = target.to_string();
        text.parse::<u64>().map_or(json!(text), |id| json!(id))
    };
    let entry = FaultEntry {
        kind: fault.kind.name().to_owned(),
        at: fault.at.map(Nanos),
        node: fault.node.as_ref().map(target),
        peer: fault.peer.as_ref().map(target),
        duration: fault.duration.map(Nanos),
        on: fault.on.clone(),
    };
    serde_json::to_string(&entry).expect("its keys are strings")
}

/// Replaces a list of racks with their number.
fn take_rack_names(cluster: &mut Value) -> Vec<String> {
    let Some(racks) = cluster.get_mut("racks") else {
        return Vec::new();
    };
    let Some(list) = racks.as_array() else {
        let numbers = (0..racks.as_u64().unwrap_or(0)).take(trialog_sim_env::plan::NODES_MAX);
        return numbers.map(|number| format!("rack-{number}")).collect();
    };
    let names = Vec::from_iter(list.iter().map(text));
    *racks = names.len().into();
    names
}

fn properties(values: BTreeMap<String, Value>) -> Properties {
    values
        .into_iter()
        .map(|(name, value)| (name, text(&value)))
        .collect()
}

fn text(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), |text| text.trim().to_owned())
}

fn decode<T: DeserializeOwned>(value: &Value) -> Result<T, String> {
    serde_path_to_error::deserialize(value).map_err(|error| error.to_string())
}
