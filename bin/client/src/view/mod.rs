//! Whether the user's view of a cluster is complete.
//!
//! A broker omits from its listings whatever the user may not describe, and reports no error. So a
//! command that gives a verdict, or moves data, checks here before it takes a listing for complete.
//! There are three kinds of evidence. The first that is available decides about topics:
//!
//! 1. A Trialog broker counts the hidden topics of the entire cluster, from 0.9.0 on.
//! 2. DescribeLogDirs lists every replica of a running broker, also the hidden ones.
//! 3. Requests by name show which names the ACLs would hide, but not whether they exist.
//!
//! The first two need Describe on the cluster. Mirrors and backups may lack that, so they use only
//! the third, which is in `names`.

mod names;

use std::collections::BTreeSet;

use trialog_extension::Report;
use trialog_extension::report::hidden::HiddenReport;
use trialog_transfer_core::Selection;
use trialog_wire::wire::{ApiKey, ErrorCode, Str};

use super::cluster::Client;
use super::connection::Connection;
use super::error::{Error, Result};
use super::software::Software;
use super::{log_dirs, membership};
pub use names::{
    INTERNAL_TOPICS, denied_topics, hidden_groups, hidden_topics, hidden_transactional_ids,
};

/// The most topics that an error names.
const NAMED_MAX: usize = 5;

/// The replicas on which a command's result depends.
#[derive(Clone, Copy)]
pub enum Scope {
    /// All replicas.
    Cluster,
    /// The replicas that are assigned to the broker with this id.
    Broker(i32),
}

/// Fails, and names the missing right, unless the user can see every replica in `scope`. Retries.
pub fn require_complete(client: &mut Client, scope: Scope) -> Result<()> {
    let Some(hidden) = count_or_rule_out(client, scope)? else {
        return match scope {
            Scope::Cluster => rule_out_on_unlisted_brokers(client),
            Scope::Broker(_) => Ok(()),
        };
    };
    let (subject, count) = match scope {
        Scope::Cluster => ("the cluster's topics".to_owned(), hidden.topics),
        Scope::Broker(id) => (
            format!("the replicas of broker {id}"),
            hidden.on(id).replicas,
        ),
    };
    if count == 0 {
        return Ok(());
    }
    Err(incomplete(client, &format!("hide {count} of {subject}")))
}

/// The totals of the hidden topics. If no broker counts them, fails unless it can rule out that a
/// hidden topic has a replica in `scope`. Retries.
pub fn count_hidden(client: &mut Client, scope: Scope) -> Result<HiddenReport> {
    count_or_rule_out(client, scope).map(Option::unwrap_or_default)
}

/// Kafka before 4.0 does not list a stopped broker, which may have all replicas of a hidden topic.
/// Fails if the cluster is of that kind, and the ACLs could hide a topic. Retries.
pub fn rule_out_on_unlisted_brokers(client: &mut Client) -> Result<()> {
    let (_, version) = client.retry(|client| client.any_broker_version(ApiKey::DescribeCluster))?;
    if version >= Some(2) {
        return Ok(());
    }
    rule_out_by_name(client)
}

/// `None` if no broker counts the hidden topics, and no listed broker in `scope` has a replica of a
/// hidden topic.
fn count_or_rule_out(client: &mut Client, scope: Scope) -> Result<Option<HiddenReport>> {
    let metadata = client.retry(|client| client.metadata(Some(&[]), false))?;
    let mut brokers = Vec::from_iter(client.retry(Client::brokers)?);
    // A Trialog broker names itself as the controller, so this one has just responded.
    brokers.sort_by_key(|(id, _)| *id != metadata.controller_id);
    let mut reachable = Vec::new();
    for (id, address) in brokers {
        match client.with_connection(&address, |broker| totals(broker, id)) {
            Ok(Some(report)) => return Ok(Some(report)),
            Ok(None) => reachable.push((id, address)),
            Err(_) => {}
        }
    }
    let inspected = inspect_log_dirs(client, &reachable)?;
    let is_covered = match scope {
        Scope::Broker(id) => inspected.contains(&id),
        Scope::Cluster => {
            let registered = client.retry(membership::registered_brokers)?;
            (registered.iter()).all(|broker| inspected.contains(&broker.broker_id))
        }
    };
    if !is_covered {
        rule_out_by_name(client)?;
    }
    Ok(None)
}

/// The totals according to the broker `id`, if it counts them for this user.
pub fn totals(
    broker: &mut Connection,
    id: i32,
) -> std::result::Result<Option<HiddenReport>, String> {
    if broker.software(id)? != Software::Trialog {
        return Ok(None);
    }
    let response = broker.call(&HiddenReport::request(id))?;
    Ok(HiddenReport::read(&response))
}

/// Fails if one of `brokers` has a log of a hidden topic. Returns the brokers that have listed all
/// their logs.
fn inspect_log_dirs(client: &mut Client, brokers: &[(i32, String)]) -> Result<BTreeSet<i32>> {
    let (mut inspected, mut stored) = (BTreeSet::new(), BTreeSet::new());
    for (id, address) in brokers {
        let dirs = match log_dirs::describe(client, address, None) {
            Ok(dirs) => dirs,
            Err(mut error) if error.code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
                error.action = Some("check for hidden topics".to_owned());
                return Err(client.explain(error));
            }
            Err(_) => continue,
        };
        // Before version 3, a denial is an empty list.
        if !dirs.is_empty() && dirs.iter().all(|dir| dir.error_code == ErrorCode::NONE) {
            inspected.insert(*id);
        }
        let topics = dirs.into_iter().flat_map(|dir| dir.topics);
        stored.extend(topics.map(|topic| topic.name));
    }
    for topic in client.retry(|client| client.metadata(None, false))?.topics {
        stored.remove(&topic.name.unwrap_or_default());
    }
    // The stored topics that the metadata omits are hidden, or were deleted meanwhile.
    let hidden = denied_topics(client, &Vec::from_iter(stored))?;
    if hidden.is_empty() {
        return Ok(inspected);
    }
    let named = Vec::from_iter(hidden.iter().take(NAMED_MAX).map(String::as_str));
    let finding = format!(
        "hide {} of the cluster's topics, such as {}",
        hidden.len(),
        named.join(", ")
    );
    Err(incomplete(client, &finding))
}

/// Fails unless the ACLs let the user describe any topic that could exist.
fn rule_out_by_name(client: &mut Client) -> Result<()> {
    let mut patterns = hidden_topics(client, &Selection::default(), &|_| false)?;
    if patterns.is_empty() {
        patterns.extend(denied_topics(client, &INTERNAL_TOPICS.map(Str::from))?);
    }
    if patterns.is_empty() {
        return Ok(());
    }
    let finding = format!(
        "hide any topic that matches '{}', and a broker that may have one does not list its logs",
        patterns.join("|")
    );
    Err(incomplete(client, &finding))
}

/// `finding` follows "the ACLs".
fn incomplete(client: &Client, finding: &str) -> Error {
    let user = client.bootstrap().1.user();
    Error {
        code: ErrorCode::TOPIC_AUTHORIZATION_FAILED,
        ..Error::fatal(format_args!(
            "the ACLs {finding}. Allow {user} the operation describe on all topics"
        ))
    }
}
