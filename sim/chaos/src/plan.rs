//! Reads a plan file of `trialog sim` for a chaos run. Topics keep their names, and the application takes the place of the clients.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use trialog_sim_base::faults::Scope;
use trialog_sim_base::text::Nanos;
use trialog_sim_env::plan::{Expect, FORMAT, Properties, parse_object};
use trialog_sim_hosted::Topic;

use crate::faults::{Kind, Target, TimedFault};

/// The fields of a plan. Options on the command line take precedence.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// The seed.
    pub seed: Option<u64>,
    /// The number of nodes.
    pub nodes: Option<usize>,
    /// How long faults are injected.
    pub duration: Option<Nanos>,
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
    #[serde(rename = "description")]
    _description: String,
    /// A chaos run always expects that no record is lost.
    #[serde(rename = "expect")]
    _expect: Option<Expect>,
    seed: Option<u64>,
    nodes: Option<usize>,
    duration: Option<Nanos>,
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

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FaultEntry {
    kind: String,
    at: Option<Nanos>,
    node: Option<Value>,
    peer: Option<Value>,
    duration: Option<Nanos>,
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
                Some(name) => kinds.extend(Kind::select(name).map_err(located)?),
                None => faults.push(fault(entry, &racks).map_err(located)?),
            }
        }
        Ok(Plan {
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
    let entry: FaultEntry = decode(entry)?;
    let kind = Kind::select(&entry.kind)?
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
    let target = |value: Option<Value>| {
        value
            .map(|value| Target::parse(&text(&value), racks))
            .transpose()
    };
    Ok(TimedFault {
        kind,
        at: entry.at.map(|at| at.0),
        node: target(entry.node)?,
        peer: target(entry.peer)?,
        duration: entry.duration.map(|duration| duration.0),
    })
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
