//! Finds the selected topics that ACLs may hide. A broker lists only those that the user may describe.
//!
//! A request by name is denied whether or not that topic exists. So one name stands for all that the
//! same ACLs match: an unused name for each prefix of the selection or of an ACL, and each full name.
//! A user who may not list the ACLs cannot notice an exception within an allowed prefix.

use std::collections::BTreeSet;

use trialog_client::{Client, Result, acls};
use trialog_core::acl::{ANY, LITERAL, PREFIXED, ResourceType};
use trialog_core::config::tiering;
use trialog_core::wire::{ApiKey, ErrorCode, Str};
use trialog_transfer_core::{Names, Selection};

const NAMES_PER_REQUEST: usize = 1000;
/// A report names no more.
const REPORTED_MAX: usize = 10;
/// Brokers flag these as internal only for a user who may describe them.
const INTERNAL: [&str; 4] = [
    "__consumer_offsets",
    "__share_group_state",
    "__transaction_state",
    tiering::METADATA_TOPIC,
];

/// The first names and patterns, such as `audit-.*`, that the user may not describe, apart from the
/// topics that the caller knows.
pub fn find(
    client: &mut Client,
    selection: &Selection,
    is_known: &dyn Fn(&str) -> bool,
) -> Result<Vec<String>> {
    let mut candidates = selection.candidates(names_of_acls(client)?);
    candidates.retain(|names| match names {
        Names::Exactly(name) => !is_known(name) && !INTERNAL.contains(&name.as_str()),
        Names::Prefixed(_) => true,
    });
    let examples = Vec::from_iter(candidates.iter().map(|names| Str::from(names.example())));
    let mut denied = BTreeSet::new();
    for chunk in examples.chunks(NAMES_PER_REQUEST) {
        let response = client.retry(|client| client.metadata(Some(chunk), false))?;
        for topic in response.topics {
            if topic.error_code == ErrorCode::TOPIC_AUTHORIZATION_FAILED {
                denied.extend(topic.name.map(|name| name.to_string()));
            }
        }
    }
    candidates.retain(|names| denied.contains(&names.example()));
    let widest = candidates.iter().filter(|names| {
        let mut others = candidates.iter().filter(|other| other != names);
        !others.any(|other| other.contains(names))
    });
    Ok(widest.take(REPORTED_MAX).map(Names::to_string).collect())
}

/// What the result of [`find`] means, and what to do. It has no final period.
#[must_use]
pub fn explain(hidden: &[String]) -> String {
    format!(
        "topics may be missing, because the user may not describe those that match '{}'. Allow that, name the topics with --topics, or pass --exclude",
        hidden.join("|")
    )
}

/// Empty if the cluster has no ACLs, or does not show them to this user.
fn names_of_acls(client: &mut Client) -> Result<Vec<Names>> {
    let (_, version) = client.retry(|client| client.any_broker_version(ApiKey::DescribeAcls))?;
    let filter = acls::Acl {
        principal: None,
        resource_type: ResourceType::Topic as i8,
        name: None,
        pattern: ANY,
        permission: ANY,
        operation: ANY,
        host: None,
    };
    let acls = match version.map(|_| acls::list(client, &[filter])).transpose() {
        Err(error) if error.code != ErrorCode::NONE && !error.code.is_retriable() => None,
        result => result?,
    };
    let names = acls.into_iter().flatten().filter_map(|acl| {
        let name = acl.name?.to_string();
        match acl.pattern {
            LITERAL if name != "*" => Some(Names::Exactly(name)),
            PREFIXED => Some(Names::Prefixed(name)),
            _ => None,
        }
    });
    Ok(names.collect())
}
