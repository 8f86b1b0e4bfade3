//! Describes the topics of a cluster.

use trialog_base::config::log::Source;
use trialog_base::config::tiering;
use trialog_client::offsets::{self, Isolation, Position};
use trialog_client::{Client, Error, Offsets, Result, TopicPartition, view};
use trialog_metadata::Resource;
use trialog_transfer_core::topic::{ESSENTIAL, Listing, Topic};
use trialog_wire::wire::describe_configs_request::DescribeConfigsResource;
use trialog_wire::wire::describe_configs_response::DescribeConfigsResult;
use trialog_wire::wire::{DescribeConfigsRequest, ErrorCode, Str};

use crate::{client_error, core_error};

const TOPICS_PER_REQUEST: usize = 200;

/// Describes the selected topics, except for those that brokers keep their own state in.
pub fn read(client: &mut Client, is_selected: &dyn Fn(&str) -> bool) -> Result<Listing> {
    client.retry(|client| {
        let mut listing = read_once(client, is_selected)?;
        listing
            .problems
            .pop_first()
            .map_or(Ok(listing), |(_, error)| Err(client_error(error)))
    })
}

/// As [`read`], but a topic that cannot be described is only a problem of the listing.
pub fn read_each(client: &mut Client, is_selected: &dyn Fn(&str) -> bool) -> Result<Listing> {
    client.retry(|client| read_once(client, is_selected))
}

/// The topics without their properties. Does not retry.
pub fn read_shapes(client: &mut Client, is_selected: &dyn Fn(&str) -> bool) -> Result<Listing> {
    let metadata = client.metadata(None, false)?;
    let mut listing = Listing {
        cluster_id: metadata.cluster_id.unwrap_or_default().to_string(),
        ..Listing::default()
    };
    for topic in metadata.topics {
        let name = topic.name.unwrap_or_default().to_string();
        if topic.is_internal || name == tiering::METADATA_TOPIC || !is_selected(&name) {
            continue;
        }
        if let Err(error) = Error::check(
            topic.error_code,
            None,
            format_args!("describe topic {name}"),
        ) {
            listing
                .problems
                .insert(name, core_error(client.explain(error)));
            continue;
        }
        // A partition has more replicas while it moves.
        let replicas = topic
            .partitions
            .iter()
            .map(|partition| partition.replica_nodes.len());
        let described = Topic {
            id: topic.topic_id.to_string(),
            partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
            replicas: i16::try_from(replicas.min().unwrap_or(0)).unwrap_or(i16::MAX),
            ..Topic::default()
        };
        let epochs = topic
            .partitions
            .iter()
            .map(|partition| partition.leader_epoch);
        listing.epochs.insert(name.clone(), epochs.collect());
        listing.topics.insert(name, described);
    }
    Ok(listing)
}

/// Adds each topic among `names` to the problems of `listing`, unless the topic is deleted. A
/// listing omits a topic that the user may not describe, and only a request by name distinguishes a
/// hidden topic from a deleted topic.
pub fn add_hidden(client: &mut Client, names: &[Str], listing: &mut Listing) -> Result<()> {
    if names.is_empty() {
        return Ok(());
    }
    for topic in client
        .retry(|client| client.metadata(Some(names), false))?
        .topics
    {
        if topic.error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
            continue;
        }
        let name = topic.name.unwrap_or_default().to_string();
        let error = match Error::check(
            topic.error_code,
            None,
            format_args!("describe topic {name}"),
        ) {
            Ok(()) => Error::retriable("it appeared while the topics were read"),
            Err(error) => {
                let mut error = client.explain(error);
                error.message += ". If it is deleted, pass --exclude";
                error
            }
        };
        listing.problems.insert(name, core_error(error));
    }
    Ok(())
}

/// Fails if one of the topics `names` is missing from `listing` because an ACL hides it.
pub fn require_visible<'a>(
    client: &mut Client,
    names: impl Iterator<Item = &'a String>,
    listing: &Listing,
) -> Result<()> {
    let missing = names.filter(|name| !listing.topics.contains_key(*name));
    let missing = Vec::from_iter(missing.cloned().map(Str::from));
    match view::denied_topics(client, &missing)?.first() {
        Some(name) => {
            let action = format_args!("describe topic {name}");
            let denial = Error::check(ErrorCode::TOPIC_AUTHORIZATION_FAILED, None, action);
            denial.map_err(|error| client.explain(error))
        }
        None => Ok(()),
    }
}

fn read_once(client: &mut Client, is_selected: &dyn Fn(&str) -> bool) -> Result<Listing> {
    let mut listing = read_shapes(client, is_selected)?;
    for chunk in Vec::from_iter(&mut listing.topics).chunks_mut(TOPICS_PER_REQUEST) {
        let resources = chunk.iter().map(|(name, _)| DescribeConfigsResource {
            resource_type: Resource::TOPIC,
            resource_name: (*name).clone().into(),
            configuration_keys: None,
            ..Default::default()
        });
        let response = client.call_any(&DescribeConfigsRequest {
            resources: resources.collect(),
            ..Default::default()
        })?;
        for (name, topic) in chunk {
            let result = response
                .results
                .iter()
                .find(|result| result.resource_name == name.as_str());
            if let Err(error) = take_properties(topic, result.ok_or_else(|| Error::omitted(&name))?)
            {
                listing
                    .problems
                    .insert((*name).clone(), core_error(client.explain(error)));
            }
        }
    }
    listing
        .topics
        .retain(|name, _| !listing.problems.contains_key(name));
    Ok(listing)
}

/// The log start offset of each partition.
pub fn starts(client: &mut Client, partitions: &[TopicPartition]) -> Result<Offsets> {
    list(
        client,
        partitions,
        Position::Start,
        Isolation::ReadUncommitted,
    )
}

/// The high watermark of each partition.
pub fn ends(client: &mut Client, partitions: &[TopicPartition]) -> Result<Offsets> {
    list(
        client,
        partitions,
        Position::End,
        Isolation::ReadUncommitted,
    )
}

pub fn list(
    client: &mut Client,
    partitions: &[TopicPartition],
    position: Position,
    isolation: Isolation,
) -> Result<Offsets> {
    let offsets = offsets::resolve(client, partitions, position, &Offsets::new(), isolation)?;
    match offsets.iter().find(|(_, offset)| **offset < 0) {
        Some((partition, _)) => Err(Error::omitted(format_args!("the offset of {partition}"))),
        None => Ok(offsets),
    }
}

/// The offsets at `timestamp` of those partitions whose leader returns one.
pub fn available(client: &mut Client, partitions: &[TopicPartition], timestamp: i64) -> Offsets {
    let mut offsets = offsets::list_available(client, partitions, timestamp);
    offsets.retain(|_, offset| *offset >= 0);
    offsets
}

fn take_properties(topic: &mut Topic, result: &DescribeConfigsResult) -> Result<()> {
    let action = format_args!("describe topic {}", result.resource_name);
    Error::check(result.error_code, result.error_message.as_ref(), action)?;
    for config in result.configs.iter().filter(|config| !config.is_sensitive) {
        let properties = if config.config_source == Source::Topic as i8 {
            &mut topic.overrides
        } else if ESSENTIAL.contains(&config.name.as_str()) {
            &mut topic.inherited
        } else {
            continue;
        };
        let value = config.value.as_ref();
        properties.extend(value.map(|value| (config.name.to_string(), value.to_string())));
    }
    Ok(())
}
