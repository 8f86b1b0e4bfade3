//! Checks the parts of a response that its request does not name: the resources in a listing, the properties of a new topic, and
//! the authorized operations.

use std::collections::BTreeSet;

use trialog_base::acl::CLUSTER_NAME;
use trialog_base::acl::Operation::{Describe, DescribeConfigs};
use trialog_base::acl::ResourceType::{self, Cluster, Group, Topic, TransactionalId};
use trialog_wire::wire::{ApiKey, ErrorCode};

use super::Case;
use super::response::{errors, succeeded};
use crate::message::Value;

/// The value of `authorized_operations` if the client has not requested them.
const OMITTED: i64 = i32::MIN as i64;

/// A resource in a listing, after the group or transaction that it is listed for, if any.
type Entry<'a> = Vec<(ResourceType, &'a str)>;

/// Whether the request only reads, and its response is a super user's without the resources that the client may not describe.
pub fn is_filtered(api: ApiKey, version: i16, request: &Value) -> bool {
    use ApiKey::*;
    match api {
        Metadata => {
            *request.get("topics") == Value::Null
                || (version == 0 && request.get("topics").items().is_empty())
        }
        ConsumerGroupDescribe
        | ShareGroupDescribe
        | DescribeTopicPartitions
        | DescribeTransactions
        | ListGroups
        | ListTransactions
        | OffsetFetch
        | StreamsGroupDescribe => true,
        _ => false,
    }
}

fn describe(entry: &Entry) -> String {
    let resources = entry.iter().rev();
    let resources = resources.map(|(kind, name)| format!("{} {name:?}", kind.name()));
    Vec::from_iter(resources).join(" of ")
}

pub(super) fn check(case: &Case, response: &Value) -> Result<(), String> {
    let sees_all = case.api == ApiKey::ListGroups && case.rights.has_on_cluster(Describe);
    let is_visible = |entry: &&Entry| {
        sees_all
            || entry
                .iter()
                .all(|(kind, name)| case.rights.has(Describe, *kind, name))
    };
    let listed = entries(case, response);
    if let Some(entry) = listed.iter().find(|entry| !is_visible(entry)) {
        return Err(format!(
            "listed {}, which the client may not describe",
            describe(entry)
        ));
    }
    let next = response.get("next_cursor").get("topic_name").text();
    if let Some(topic) = next.filter(|topic| !case.rights.has(Describe, Topic, topic)) {
        return Err(format!(
            "returned a cursor at \"{topic}\", which the client may not describe"
        ));
    }
    if let Some(unfiltered) = case.unfiltered.filter(|_| next.is_none())
        && let Some(entry) = entries(case, unfiltered)
            .difference(&listed)
            .find(is_visible)
    {
        return Err(format!(
            "left out {}, which the client may describe",
            describe(entry)
        ));
    }
    check_new_topics(case, response)?;
    check_operations(case, response)
}

fn entries<'a>(case: &Case<'a>, response: &'a Value) -> BTreeSet<Entry<'a>> {
    let names = |kind, path: &[&str]| -> BTreeSet<Entry<'a>> {
        let names = response.select(path).into_iter().filter_map(Value::text);
        names.map(|name| vec![(kind, name)]).collect()
    };
    let topics_of = |kind, id: Option<&'a str>, owner: &'a Value| {
        let topics = owner.get("topics").items().iter();
        let topics = topics
            .filter(|topic| kind == TransactionalId || errors(topic).contains(&ErrorCode::NONE));
        let names = topics.filter_map(|topic| case.topic_name(topic));
        Vec::from_iter(names.map(|name| vec![(kind, id.unwrap_or("")), (Topic, name)]))
    };
    match case.api {
        ApiKey::ListGroups => names(Group, &["groups", "group_id"]),
        ApiKey::ListTransactions => {
            names(TransactionalId, &["transaction_states", "transactional_id"])
        }
        ApiKey::Metadata | ApiKey::DescribeTopicPartitions => {
            let topics = response
                .get("topics")
                .items()
                .iter()
                .filter(|topic| succeeded(topic));
            let topics = topics.filter_map(|topic| Some(vec![(Topic, topic.get("name").text()?)]));
            topics.collect()
        }
        ApiKey::DescribeTransactions => {
            let states = response.get("transaction_states").items().iter();
            states
                .flat_map(|state| {
                    topics_of(TransactionalId, state.get("transactional_id").text(), state)
                })
                .collect()
        }
        ApiKey::OffsetFetch => {
            let groups = response.get("groups").items().iter();
            let batched =
                groups.flat_map(|group| topics_of(Group, group.get("group_id").text(), group));
            batched
                .chain(topics_of(
                    Group,
                    case.request.get("group_id").text(),
                    response,
                ))
                .collect()
        }
        _ => BTreeSet::new(),
    }
}

/// CreateTopics describes a new topic exactly if the client has DescribeConfigs on it (KIP-525).
fn check_new_topics(case: &Case, response: &Value) -> Result<(), String> {
    if case.api != ApiKey::CreateTopics || case.version < 5 {
        return Ok(());
    }
    for topic in response
        .get("topics")
        .items()
        .iter()
        .filter(|topic| succeeded(topic))
    {
        let name = topic.get("name").text().unwrap_or("");
        let is_denied = *topic.get("topic_config_error_code")
            == Value::Error(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
        let is_described = topic.get("num_partitions").int() != Some(-1)
            || !topic.get("configs").items().is_empty();
        match case.rights.has(DescribeConfigs, Topic, name) {
            true if is_denied => {
                return Err(format!(
                    "hid the properties of {name:?} from a client with DescribeConfigs"
                ));
            }
            false if is_described || !is_denied => {
                return Err(format!(
                    "described {name:?} to a client without DescribeConfigs"
                ));
            }
            _ => {}
        }
    }
    Ok(())
}

fn check_operations(case: &Case, response: &Value) -> Result<(), String> {
    let check = |entry: &Value, field: &str, kind, name: Option<&str>| {
        let (Some(actual), Some(name)) = (entry.get(field).int(), name) else {
            return Ok(());
        };
        // DescribeTopicPartitions has no such flag.
        let is_requested = case.request.get(&format!("include_{field}")).int() != Some(0);
        if actual == OMITTED
            && !(is_requested && errors(entry).iter().all(|code| *code == ErrorCode::NONE))
        {
            return Ok(());
        }
        let expected = match kind == Cluster && !case.rights.has_on_cluster(Describe) {
            true => 0,
            false => case.rights.operations(kind, name),
        };
        match actual == expected {
            true => Ok(()),
            false => Err(format!(
                "reported the operations {actual:#b} on {} {name:?}, not {expected:#b}",
                kind.name()
            )),
        }
    };
    check(
        response,
        "cluster_authorized_operations",
        Cluster,
        Some(CLUSTER_NAME),
    )?;
    for topic in response.get("topics").items() {
        check(
            topic,
            "topic_authorized_operations",
            Topic,
            topic.get("name").text(),
        )?;
    }
    for group in response.get("groups").items() {
        check(
            group,
            "authorized_operations",
            Group,
            group.get("group_id").text(),
        )?;
    }
    Ok(())
}
