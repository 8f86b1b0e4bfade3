//! The names that a plan file gives to topics and racks. They are replaced by numbers before anything is drawn, so a run does not depend on them.

use std::collections::BTreeSet;

use serde_json::Value;
use trialog_base::collect::set_of;
use trialog_sim_base::ids::TopicNo;
use trialog_sim_base::names::{topic_name, topic_number};

use super::PlanError;

/// Removes the declarations of names from `plan`, and rewrites the references to them. Other errors are left to the validation.
pub fn resolve(plan: &mut Value) -> Result<(), PlanError> {
    let (topics, racks) = (take_topics(plan)?, take_racks(plan)?);
    let topic = |name: &str| {
        topics
            .iter()
            .find(|(known, _)| known == name)
            .map(|(_, id)| *id)
    };
    let partition = |name: &str| {
        let (name, index) = name.trim().rsplit_once('-')?;
        Some(format!("{}-{index}", topic_name(topic(name)?)))
    };
    for (index, fault) in items(plan.get_mut("faults")).enumerate() {
        for field in ["node", "peer"] {
            let Some(Value::String(target)) = fault.get_mut(field) else {
                continue;
            };
            let resolved = match target.split_once(':') {
                Some(("rack", name)) => {
                    let rack = racks
                        .iter()
                        .position(|rack| rack == name.trim())
                        .ok_or_else(|| {
                            let problem = format!(
                                "unknown rack {name:?}, expected one of cluster.racks: {racks:?}"
                            );
                            PlanError::new(format_args!("faults[{index}].{field}"), problem)
                        })?;
                    Some(format!("rack:{}", rack_name(rack)))
                }
                Some((role, name)) => partition(name).map(|name| format!("{role}:{name}")),
                None => None,
            };
            if let Some(resolved) = resolved {
                *target = resolved;
            }
        }
    }
    let rewrite = |client: &mut Value| {
        for item in items(client.get_mut("partitions")) {
            if let Some(name) = item.as_str().and_then(partition) {
                *item = name.into();
            }
        }
        if let Some(item) = client.get_mut("topic")
            && let Some(id) = item.as_str().and_then(topic)
        {
            *item = id.into();
        }
        for field in ["topics", "trimmed_topics", "deleted_topics"] {
            for item in items(client.get_mut(field)) {
                if let Some(id) = item.as_str().and_then(topic) {
                    *item = id.into();
                }
            }
        }
    };
    let clients = plan.get_mut("clients").and_then(Value::as_object_mut);
    for kind in clients.into_iter().flat_map(|kinds| kinds.values_mut()) {
        match kind {
            Value::Array(clients) => clients.iter_mut().for_each(rewrite),
            admin => rewrite(admin),
        }
    }
    Ok(())
}

/// The `broker.rack` of a rack.
pub(super) fn rack_name(rack: usize) -> String {
    format!("rack-{rack}")
}

fn items(list: Option<&mut Value>) -> impl Iterator<Item = &mut Value> {
    list.and_then(Value::as_array_mut).into_iter().flatten()
}

/// The named topics with their ids. A topic without an id has the first free one.
fn take_topics(plan: &mut Value) -> Result<Vec<(String, TopicNo)>, PlanError> {
    let written_id = |topic: &Value| TopicNo::try_from(topic.get("id")?.as_u64()?).ok();
    let used: BTreeSet<TopicNo> =
        set_of(items(plan.get_mut("topics")).filter_map(|topic| written_id(topic)));
    let mut free = (0..TopicNo::MAX).filter(|id| !used.contains(id));
    let mut named: Vec<(String, TopicNo)> = Vec::new();
    for (index, topic) in items(plan.get_mut("topics")).enumerate() {
        let id = written_id(topic)
            .or_else(|| free.next())
            .unwrap_or_default();
        let Some(name) = topic.as_object_mut().and_then(|topic| topic.remove("name")) else {
            continue;
        };
        let name = name.as_str().filter(|name| {
            !name.is_empty()
                && topic_number(name).is_none_or(|number| number == id)
                && named.iter().all(|(other, _)| other != name)
        });
        let name = name.ok_or_else(|| {
            PlanError::new(
                format_args!("topics[{index}].name"),
                "expected a unique name; topic-N is reserved for the topic with id N",
            )
        })?;
        named.push((name.to_owned(), id));
    }
    Ok(named)
}

/// The names of the racks that the plan lists or counts.
fn take_racks(plan: &mut Value) -> Result<Vec<String>, PlanError> {
    let Some(racks) = plan
        .get_mut("cluster")
        .and_then(|cluster| cluster.get_mut("racks"))
    else {
        return Ok(Vec::new());
    };
    let Some(list) = racks.as_array() else {
        let count = racks.as_u64().unwrap_or(0).min(super::NODES_MAX as u64);
        return Ok((0..count as usize).map(rack_name).collect());
    };
    let names: Vec<String> = list
        .iter()
        .filter_map(Value::as_str)
        .map(str::to_owned)
        .collect();
    if set_of(&names).len() < list.len() {
        return Err(PlanError::new(
            "cluster.racks",
            "expected a count, or a list of unique names",
        ));
    }
    *racks = names.len().into();
    Ok(names)
}
