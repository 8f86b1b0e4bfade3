//! Finds the names that ACLs may hide, as patterns such as `audit-.*`. Every function retries.
//!
//! A request by name is denied whether or not that resource exists. So one name stands for all that
//! the same ACLs match: an unused name for each prefix of the selection or of an ACL, and each full
//! name. A user who may not list the ACLs cannot notice an exception within an allowed prefix.

use std::collections::BTreeSet;

use trialog_base::acl::{ANY, LITERAL, PREFIXED, ResourceType};
use trialog_base::config::tiering;
use trialog_metadata::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use trialog_transfer_core::{Names, Selection};
use trialog_wire::wire::{
    ApiKey, DescribeGroupsRequest, DescribeTransactionsRequest, ErrorCode, OffsetFetchRequest, Str,
};

use crate::{Client, Result, acls, groups};

const NAMES_PER_REQUEST: usize = 1000;
/// The most patterns that a report names.
const REPORTED_MAX: usize = 10;

/// Brokers flag these as internal only for a user who may describe them.
pub const INTERNAL_TOPICS: [&str; 4] = [
    OFFSETS_TOPIC,
    SHARE_STATE_TOPIC,
    TRANSACTIONS_TOPIC,
    tiering::METADATA_TOPIC,
];

/// The first patterns of selected topics that the user may not describe, apart from the internal
/// topics and those that the caller knows.
pub fn hidden_topics(
    client: &mut Client,
    selection: &Selection,
    is_known: &dyn Fn(&str) -> bool,
) -> Result<Vec<String>> {
    let acls = names_of_acls(client, ResourceType::Topic)?;
    let mut candidates = selection.candidates(acls.unwrap_or_default());
    candidates.retain(|names| match names {
        Names::Exactly(name) => !is_known(name) && !INTERNAL_TOPICS.contains(&name.as_str()),
        Names::Prefixed(_) => true,
    });
    let denied = denied_topics(client, &examples(&candidates))?;
    Ok(widest(candidates, &denied))
}

/// The first patterns of selected groups that the user may not describe. With Describe on the
/// cluster, brokers list all groups, so the patterns are then the ids of groups that exist.
pub fn hidden_groups(client: &mut Client, selection: &Selection) -> Result<Vec<String>> {
    let acls = names_of_acls(client, ResourceType::Group)?;
    let may_describe_cluster = acls.is_some();
    let mut candidates = selection.candidates(acls.unwrap_or_default());
    let mut denied = in_chunks(client, &examples(&candidates), denied_groups)?;
    if may_describe_cluster && !denied.is_empty() {
        let listed = groups::list(client)?.into_iter();
        let ids = listed.map(|group| group.group_id.to_string());
        candidates = (ids.filter(|id| selection.has(id)).map(Names::Exactly)).collect();
        denied = in_chunks(client, &examples(&candidates), denied_groups)?;
    }
    Ok(widest(candidates, &denied))
}

/// The first patterns of transactional ids that the user may not describe.
pub fn hidden_transactional_ids(client: &mut Client) -> Result<Vec<String>> {
    let acls = names_of_acls(client, ResourceType::TransactionalId)?;
    let candidates = Selection::default().candidates(acls.unwrap_or_default());
    let denied = in_chunks(client, &examples(&candidates), denied_transactional_ids)?;
    Ok(widest(candidates, &denied))
}

/// The topics among `names` that the user may not describe.
pub fn denied_topics(client: &mut Client, names: &[Str]) -> Result<BTreeSet<String>> {
    in_chunks(client, names, |client, names| {
        let topics = client.metadata(Some(names), false)?.topics.into_iter();
        let denied = topics.filter(|it| it.error_code == ErrorCode::TOPIC_AUTHORIZATION_FAILED);
        Ok(denied.filter_map(|topic| topic.name).collect())
    })
}

/// Sends one request, and returns the names that it was denied.
type Probe = fn(&mut Client, &[Str]) -> Result<Vec<Str>>;

/// The names in the ACLs for one type of resource. `None` if the cluster has no ACLs, or does not
/// show them to this user.
fn names_of_acls(client: &mut Client, resource_type: ResourceType) -> Result<Option<Vec<Names>>> {
    if !client.serves(ApiKey::DescribeAcls)? {
        return Ok(None);
    }
    let filter = acls::Acl {
        principal: None,
        resource_type: resource_type as i8,
        name: None,
        pattern: ANY,
        permission: ANY,
        operation: ANY,
        host: None,
    };
    let acls = match acls::list(client, &[filter]) {
        Err(error) if error.code != ErrorCode::NONE && !error.code.is_retriable() => {
            return Ok(None);
        }
        result => result?,
    };
    let names = acls.into_iter().filter_map(|acl| {
        let name = acl.name?.to_string();
        match acl.pattern {
            LITERAL if name != "*" => Some(Names::Exactly(name)),
            PREFIXED => Some(Names::Prefixed(name)),
            _ => None,
        }
    });
    Ok(Some(names.collect()))
}

/// A broker checks the ACLs before it finds that it is not the coordinator, so any will do.
/// FindCoordinator would create a missing state topic.
fn denied_groups(client: &mut Client, ids: &[Str]) -> Result<Vec<Str>> {
    if !client.serves(ApiKey::DescribeGroups)? {
        return denied_offsets(client, ids);
    }
    let request = DescribeGroupsRequest {
        groups: ids.to_vec(),
        ..Default::default()
    };
    let groups = client.call_any(&request)?.groups.into_iter();
    let denied = groups.filter(|it| it.error_code == ErrorCode::GROUP_AUTHORIZATION_FAILED);
    Ok(denied.map(|group| group.group_id).collect())
}

/// As `denied_groups`, but with one request for the offsets of each group.
fn denied_offsets(client: &mut Client, ids: &[Str]) -> Result<Vec<Str>> {
    let mut denied = Vec::new();
    for id in ids {
        let request = OffsetFetchRequest {
            group_id: id.clone(),
            topics: Some(Vec::new()),
            ..Default::default()
        };
        if client.call_any(&request)?.error_code == ErrorCode::GROUP_AUTHORIZATION_FAILED {
            denied.push(id.clone());
        }
    }
    Ok(denied)
}

fn denied_transactional_ids(client: &mut Client, ids: &[Str]) -> Result<Vec<Str>> {
    let request = DescribeTransactionsRequest {
        transactional_ids: ids.to_vec(),
        ..Default::default()
    };
    let states = client.call_any(&request)?.transaction_states.into_iter();
    let denied =
        states.filter(|it| it.error_code == ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED);
    Ok(denied.map(|state| state.transactional_id).collect())
}

fn in_chunks(client: &mut Client, names: &[Str], probe: Probe) -> Result<BTreeSet<String>> {
    let mut denied = BTreeSet::new();
    for chunk in names.chunks(NAMES_PER_REQUEST) {
        let found = client.retry(|client| probe(client, chunk))?;
        denied.extend(found.iter().map(Str::to_string));
    }
    Ok(denied)
}

fn examples(candidates: &BTreeSet<Names>) -> Vec<Str> {
    Vec::from_iter(candidates.iter().map(|names| Str::from(names.example())))
}

/// The first of the `candidates` whose example is denied, except the candidates that another denied
/// candidate contains.
fn widest(mut candidates: BTreeSet<Names>, denied: &BTreeSet<String>) -> Vec<String> {
    candidates.retain(|names| denied.contains(&names.example()));
    let widest = candidates.iter().filter(|names| {
        let mut others = candidates.iter().filter(|other| other != names);
        !others.any(|other| other.contains(names))
    });
    widest.take(REPORTED_MAX).map(Names::to_string).collect()
}
