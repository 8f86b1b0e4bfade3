//! Reads the inventory of a cluster. Whatever the ACLs deny becomes a gap.
//!
//! It creates and changes nothing. So no Metadata request allows the creation of a topic, and it
//! never sends FindCoordinator, which creates a missing state topic.

use std::collections::{BTreeMap, BTreeSet};
use std::thread;

use trialog_base::config::log::Source;
use trialog_base::config::topic_key;
use trialog_client::membership::SILENT_MS;
use trialog_client::{Client, Error, Result, address, membership, reassignments, view};
use trialog_cluster::state_topics::{self, Settings};
use trialog_metadata::{Resource, TRANSACTIONS_TOPIC};
use trialog_terminal::output::{counted, some_of};
use trialog_transfer::Selection;
use trialog_wire::wire::describe_cluster_response::DescribeClusterBroker;
use trialog_wire::wire::describe_configs_request::DescribeConfigsResource;
use trialog_wire::wire::describe_configs_response::DescribeConfigsResult;
use trialog_wire::wire::describe_topic_partitions_request::{Cursor, TopicRequest};
use trialog_wire::wire::metadata_response::MetadataResponseTopic;
use trialog_wire::wire::{
    ApiKey, DescribeConfigsRequest, DescribeTopicPartitionsRequest, ErrorCode, ListGroupsRequest,
    ListTransactionsRequest, Str,
};

use super::inventory::{Broker, Inventory, Partition, Properties, Software, Topic, Voter};

const TOPICS_PER_REQUEST: usize = 500;
const UNKNOWN_SOFTWARE: &str = "This command cannot judge this software, so any topic may be at risk. It knows how Trialog 0.8.0 or later and Apache Kafka replicate, both by min.insync.replicas.";
const MIN_ISR: &str = topic_key::MIN_INSYNC_REPLICAS.name;
const PROPERTIES: [&str; 4] = [
    MIN_ISR,
    topic_key::UNCLEAN_LEADER_ELECTION_ENABLE.name,
    topic_key::FLUSH_MESSAGES.name,
    topic_key::FLUSH_MS.name,
];

pub fn inventory(client: &mut Client) -> Result<Inventory> {
    let metadata = client.retry(|client| client.metadata(None, false))?;
    let mut inventory = Inventory {
        cluster_id: metadata.cluster_id.unwrap_or_default().to_string(),
        topics: metadata.topics.into_iter().filter_map(topic).collect(),
        ..Inventory::default()
    };
    read_brokers(client, &mut inventory)?;
    if inventory.is_predictable() {
        read_properties(client, &mut inventory)?;
    }
    if !inventory.is_predictable() {
        inventory.gaps.push(UNKNOWN_SOFTWARE.to_owned());
        return Ok(inventory);
    }
    read_eligible_replicas(client, &mut inventory)?;
    find_hidden_topics(client, &mut inventory)?;
    find_hidden_transactions(client, &mut inventory)?;
    read_voters(client, &mut inventory);
    read_reassignments(client, &mut inventory);
    Ok(inventory)
}

fn topic(topic: MetadataResponseTopic) -> Option<(String, Topic)> {
    let partitions = topic.partitions.into_iter().map(|partition| Partition {
        leader: (partition.leader_id >= 0).then_some(partition.leader_id),
        replicas: partition.replica_nodes,
        isr: partition.isr_nodes,
        elr: Vec::new(),
        offline: partition.offline_replicas,
    });
    let value = Topic {
        partitions: partitions.collect(),
        properties: Properties::default(),
    };
    Some((topic.name?.to_string(), value)).filter(|(_, topic)| !topic.partitions.is_empty())
}

/// What one broker says of itself.
struct Visit {
    software: Software,
    state_topics: Settings,
    /// Each group that it coordinates, and whether that is a share group.
    groups: Vec<(Str, bool)>,
    transactional_ids: Vec<Str>,
}

fn read_brokers(client: &mut Client, inventory: &mut Inventory) -> Result<()> {
    let registered = client.retry(membership::registered_brokers)?;
    let has_transactions = inventory.topics.contains_key(TRANSACTIONS_TOPIC);
    let visits = thread::scope(|scope| {
        let threads = registered.iter().map(|broker| {
            let mut client = client.duplicate();
            let visit = move || visit(&mut client, broker, has_transactions);
            (!broker.is_fenced).then(|| scope.spawn(visit))
        });
        let threads = Vec::from_iter(threads).into_iter();
        Vec::from_iter(threads.map(|thread| thread?.join().ok()))
    });
    for (registered, visit) in registered.iter().zip(visits) {
        let id = registered.broker_id;
        let mut broker = Broker {
            id,
            rack: registered.rack.as_ref().map(Str::to_string),
            is_up: !registered.is_fenced,
            ..Broker::default()
        };
        match visit {
            Some(Ok(visit)) => {
                broker.software = Some(visit.software);
                broker.state_topics = visit.state_topics;
                for (group, is_share_group) in visit.groups {
                    inventory.groups.insert(group.to_string());
                    let share_group = is_share_group.then(|| group.to_string());
                    inventory.share_groups.extend(share_group);
                }
                let ids = visit.transactional_ids.iter().map(Str::to_string);
                inventory.transactional_ids.extend(ids);
            }
            Some(Err(error)) => inventory.gaps.push(format!(
                "The groups and transactions of broker {id} are missing, and its replicas may be out of date: {}.",
                error.message
            )),
            None => {}
        }
        inventory.brokers.insert(id, broker);
    }
    // Before Kafka 4.0, brokers do not list the fenced ones.
    let partitions = (inventory.topics.values()).flat_map(|topic| &topic.partitions);
    for &id in partitions.flat_map(|each| each.replicas.iter().chain(&each.isr)) {
        inventory.brokers.entry(id).or_insert_with(|| Broker {
            id,
            ..Broker::default()
        });
    }
    Ok(())
}

/// Does not retry a connection, but waits for coordinators that are loading.
fn visit(
    client: &mut Client,
    broker: &DescribeClusterBroker,
    has_transactions: bool,
) -> Result<Visit> {
    let (id, address) = (broker.broker_id, address(&broker.host, broker.port));
    let (software, state_topics) = client.with_connection(&address, |connection| {
        Ok((connection.software(id)?, Settings::read(connection, id)))
    })?;
    let groups = client.retry(|client| {
        let response = client.call(&address, &ListGroupsRequest::default())?;
        Error::check(response.error_code, None, "list the groups")?;
        Ok(response.groups.into_iter())
    })?;
    let transactional_ids = client.retry(|client| {
        if !has_transactions || !client.supports(&address, ApiKey::ListTransactions)? {
            return Ok(Vec::new());
        }
        let response = client.call(&address, &ListTransactionsRequest::default())?;
        Error::check(response.error_code, None, "list the transactions")?;
        let states = response.transaction_states.into_iter();
        Ok(states.map(|state| state.transactional_id).collect())
    })?;
    Ok(Visit {
        software,
        state_topics,
        groups: groups
            .map(|group| (group.group_id, group.protocol_type == "share"))
            .collect(),
        transactional_ids,
    })
}

fn read_properties(client: &mut Client, inventory: &mut Inventory) -> Result<()> {
    let names = Vec::from_iter(inventory.topics.keys().cloned().map(Str::from));
    let mut denied = BTreeSet::new();
    for chunk in names.chunks(TOPICS_PER_REQUEST) {
        let resources = chunk.iter().map(|name| DescribeConfigsResource {
            resource_type: Resource::TOPIC,
            resource_name: name.clone(),
            configuration_keys: Some(PROPERTIES.map(Str::from).into()),
            ..Default::default()
        });
        let request = DescribeConfigsRequest {
            resources: resources.collect(),
            ..Default::default()
        };
        for result in client.retry(|client| client.call_any(&request))?.results {
            let name = result.resource_name.as_str();
            match result.error_code {
                ErrorCode::TOPIC_AUTHORIZATION_FAILED => drop(denied.insert(name.to_owned())),
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => drop(inventory.topics.remove(name)),
                code => {
                    let action = format_args!("read the properties of topic {name}");
                    Error::check(code, result.error_message.as_ref(), action)?;
                    // Whatever its APIs suggest, software without this property has other rules.
                    if !(result.configs.iter()).any(|config| config.name == MIN_ISR) {
                        for broker in inventory.brokers.values_mut() {
                            broker.software = broker.software.and(Some(Software::Unknown));
                        }
                        return Ok(());
                    }
                    if let Some(topic) = inventory.topics.get_mut(name) {
                        topic.properties = properties(&result);
                    }
                }
            }
        }
    }
    if !denied.is_empty() {
        inventory.gaps.push(format!(
            "ACLs hide the properties of {}: {}. This assumes min.insync.replicas={}, and default flushing. Allow DescribeConfigs on those topics.",
            counted(denied.len(), "topic"),
            some_of(&Vec::from_iter(denied)),
            Properties::default().min_isr
        ));
    }
    Ok(())
}

fn properties(result: &DescribeConfigsResult) -> Properties {
    let entry = |name: &str| result.configs.iter().find(|config| config.name == name);
    let text = |name: &str| entry(name)?.value.as_deref();
    let number = |name: &str| text(name)?.parse::<i64>().ok();
    let limit = |name: &str| number(name).filter(|limit| *limit < i64::MAX);
    let [min_isr, unclean, flush_messages, flush_ms] = PROPERTIES;
    let min_isr = number(min_isr).and_then(|count| usize::try_from(count).ok());
    Properties {
        min_isr: min_isr.unwrap_or(1).max(1),
        elects_uncleanly: text(unclean) == Some("true"),
        flush_messages: limit(flush_messages),
        flush_ms: limit(flush_ms),
        overrides_flush_messages: entry(flush_messages)
            .is_some_and(|config| config.config_source == Source::Topic as i8),
    }
}

/// Only a partition below its minimum ISR has any.
fn read_eligible_replicas(client: &mut Client, inventory: &mut Inventory) -> Result<()> {
    let short = inventory.topics.iter().filter(|(_, topic)| {
        let mut partitions = topic.partitions.iter();
        partitions.any(|partition| partition.isr.len() < topic.properties.min_isr_of(partition))
    });
    let topics = Vec::from_iter(short.map(|(name, _)| TopicRequest {
        name: name.clone().into(),
        ..Default::default()
    }));
    let api = ApiKey::DescribeTopicPartitions;
    let (_, version) = client.retry(|client| client.any_broker_version(api))?;
    let mut request = DescribeTopicPartitionsRequest {
        topics,
        ..Default::default()
    };
    while version.is_some() && !request.topics.is_empty() {
        let response = client.retry(|client| client.call_any(&request))?;
        for described in response.topics {
            let name = described.name.unwrap_or_default();
            for each in described.partitions {
                let topic = inventory.topics.get_mut(name.as_str());
                let index = usize::try_from(each.partition_index).ok();
                let found = topic.zip(index);
                if let Some(partition) = found.and_then(|(topic, at)| topic.partitions.get_mut(at))
                {
                    partition.elr = each.eligible_leader_replicas.unwrap_or_default();
                    partition.elr.retain(|id| partition.replicas.contains(id));
                }
            }
        }
        let position = |cursor: &Cursor| (cursor.topic_name.clone(), cursor.partition_index);
        let next = response.next_cursor.map(|next| Cursor {
            topic_name: next.topic_name,
            partition_index: next.partition_index,
            ..Default::default()
        });
        if next.as_ref().map(position) <= request.cursor.as_ref().map(position) {
            break;
        }
        request.cursor = next;
    }
    Ok(())
}

fn find_hidden_topics(client: &mut Client, inventory: &mut Inventory) -> Result<()> {
    let is_known = |name: &str| inventory.topics.contains_key(name);
    let patterns = view::hidden_topics(client, &Selection::default(), &is_known)?;
    let names = state_topics::ALL.map(|topic| Str::from(topic.name));
    let denied = Vec::from_iter(view::denied_topics(client, &names)?);
    if !patterns.is_empty() {
        inventory.gaps.push(format!(
            "ACLs may hide topics that match '{}'. Allow Describe on them.",
            patterns.join("|")
        ));
    }
    if !denied.is_empty() {
        inventory.gaps.push(format!(
            "ACLs hide {}, so groups and transactions may stop although none is listed. Allow Describe and DescribeConfigs on those topics.",
            some_of(&denied)
        ));
    }
    Ok(())
}

fn find_hidden_transactions(client: &mut Client, inventory: &mut Inventory) -> Result<()> {
    if !inventory.topics.contains_key(TRANSACTIONS_TOPIC) {
        return Ok(());
    }
    for api in [ApiKey::ListTransactions, ApiKey::DescribeTransactions] {
        if !client.serves(api)? {
            inventory.gaps.push(format!(
                "Transactional ids may be missing, because the cluster does not serve {} requests.",
                api.name()
            ));
            return Ok(());
        }
    }
    if !view::hidden_transactional_ids(client)?.is_empty() {
        let gap = "ACLs may hide transactional ids. Allow Describe on them.";
        inventory.gaps.push(gap.to_owned());
    }
    Ok(())
}

fn read_reassignments(client: &mut Client, inventory: &mut Inventory) {
    match client.retry(reassignments::list) {
        Ok(all) => {
            inventory.moving_topics = all.keys().map(|name| name.topic.to_string()).collect();
        }
        // `read_voters` has reported that gap.
        Err(error) if error.code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {}
        Err(error) => inventory.gaps.push(format!(
            "The reassignments in progress are unknown: {}.",
            error.message
        )),
    }
}

fn read_voters(client: &mut Client, inventory: &mut Inventory) {
    let quorum = match client.retry(membership::quorum) {
        Ok(quorum) => quorum,
        Err(error) => {
            let reason = if error.code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED {
                "ACLs hide the voters, and may hide groups and topics. Allow Describe on the cluster"
            } else if matches!(client.serves(ApiKey::DescribeQuorum), Ok(false)) {
                "The controllers are unknown, because the cluster does not serve DescribeQuorum requests"
            } else {
                &format!("The voters are unknown: {}", error.message)
            };
            let gap = format!("{reason}. This assumes that a controller stays active.");
            return inventory.gaps.push(gap);
        }
    };
    let fetches = quorum.voters.iter();
    let fetches = fetches.map(|voter| (voter.replica_id, voter.last_fetch_timestamp));
    let fetches = BTreeMap::from_iter(fetches);
    // The leader reports its current time as its own last fetch.
    let now_ms = fetches.get(&quorum.leader).copied().unwrap_or_default();
    let voters = fetches.into_iter().map(|(id, fetched_ms)| Voter {
        id,
        is_up: now_ms.saturating_sub(fetched_ms) < SILENT_MS,
    });
    inventory.voters = voters.collect();
}
