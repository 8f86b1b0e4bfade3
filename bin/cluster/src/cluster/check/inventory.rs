//! Reads what the check needs from a cluster, through the client protocol.

use std::collections::BTreeMap;

use trialog_base::config::log::Source;
use trialog_client::view::{self, Scope};
use trialog_client::{Client, Error, Software, features, membership};
use trialog_metadata::Resource;
use trialog_wire::wire::describe_configs_request::DescribeConfigsResource;
use trialog_wire::wire::describe_configs_response::DescribeConfigsResourceResult;
use trialog_wire::wire::metadata_response::MetadataResponsePartition;
use trialog_wire::wire::{DescribeConfigsRequest, ErrorCode, Str};

use crate::imports::{self, Sources};

/// The most topics in one DescribeConfigs request.
const TOPICS_AT_ONCE: usize = 500;

#[derive(Default)]
pub struct Inventory {
    /// The address of a broker, for the commands that clear blockers.
    pub bootstrap: String,
    /// The finalized feature levels.
    pub features: BTreeMap<Str, i16>,
    /// The live brokers.
    pub brokers: BTreeMap<i32, Broker>,
    pub voters: Vec<i32>,
    pub topics: Vec<Topic>,
    pub imports: Sources,
}

#[derive(Default)]
pub struct Broker {
    /// The host that it advertises to this client.
    pub host: String,
    pub is_trialog: bool,
    /// The properties that are not at their defaults.
    pub properties: BTreeMap<String, Property>,
}

pub struct Property {
    /// `None` for a secret.
    pub value: Option<String>,
    pub source: Source,
}

#[derive(Default)]
pub struct Topic {
    pub name: Str,
    pub partitions: Vec<MetadataResponsePartition>,
    pub overrides: BTreeMap<String, String>,
    /// `min.insync.replicas`, its own or inherited.
    pub min_isr: usize,
}

impl Inventory {
    pub fn read(client: &mut Client) -> Result<Inventory, Error> {
        view::require_complete(client, Scope::Cluster)?;
        let metadata = client.retry(|client| client.metadata(None, false))?;
        let mut inventory = Inventory {
            features: client.retry(features)?,
            ..Inventory::default()
        };
        for broker in metadata.brokers.iter().rev() {
            let address = trialog_client::address(&broker.host, broker.port);
            let properties =
                client.retry(|client| broker_properties(client, broker.node_id, &address))?;
            let is_trialog = match client.retry(|client| client.software(&address))? {
                Software::Trialog => true,
                Software::Kafka => false,
                // With KRaft's features, it is a release before 0.8.0.
                Software::Unknown => !inventory.features.is_empty(),
            };
            let described = Broker {
                host: broker.host.to_string(),
                is_trialog,
                properties,
            };
            inventory.brokers.insert(broker.node_id, described);
            inventory.bootstrap = address;
        }
        // A cluster with ZooKeeper has neither features nor a quorum.
        if !inventory.features.is_empty() {
            let voters = client.retry(membership::quorum)?.voters;
            inventory.voters = voters.iter().map(|voter| voter.replica_id).collect();
        }
        let topics = metadata.topics.into_iter().filter_map(|topic| {
            Some(Topic {
                name: topic.name?,
                partitions: topic.partitions,
                ..Topic::default()
            })
        });
        inventory.topics = topics.collect();
        for topics in inventory.topics.chunks_mut(TOPICS_AT_ONCE) {
            client.retry(|client| read_topic_properties(client, topics))?;
        }
        inventory.imports = client.retry(imports::read)?;
        Ok(inventory)
    }
}

fn features(client: &mut Client) -> Result<BTreeMap<Str, i16>, Error> {
    Ok(features::describe(client)?.finalized)
}

fn describe(resource_type: i8, names: impl Iterator<Item = Str>) -> DescribeConfigsRequest {
    let resources = names.map(|resource_name| DescribeConfigsResource {
        resource_type,
        resource_name,
        configuration_keys: None,
        ..Default::default()
    });
    DescribeConfigsRequest {
        resources: resources.collect(),
        ..Default::default()
    }
}

fn broker_properties(
    client: &mut Client,
    id: i32,
    address: &str,
) -> Result<BTreeMap<String, Property>, Error> {
    let request = describe(Resource::BROKER, [Str::from(id.to_string())].into_iter());
    let result = client.call(address, &request)?.results.pop();
    let result = result.ok_or_else(|| Error::omitted("the broker's properties"))?;
    Error::check(
        result.error_code,
        result.error_message.as_ref(),
        format_args!("read the properties of broker {id}"),
    )?;
    let property = |config: DescribeConfigsResourceResult| {
        let sources = [
            Source::StaticBroker,
            Source::DynamicBroker,
            Source::DynamicDefaultBroker,
        ];
        let source = sources
            .into_iter()
            .find(|source| *source as i8 == config.config_source)?;
        let value = config.value.map(|value| value.to_string());
        // Kafka lists the unset synonyms of a property with its source.
        (value.is_some() || config.is_sensitive)
            .then(|| (config.name.to_string(), Property { value, source }))
    };
    Ok(result.configs.into_iter().filter_map(property).collect())
}

fn read_topic_properties(client: &mut Client, topics: &mut [Topic]) -> Result<(), Error> {
    let request = describe(
        Resource::TOPIC,
        topics.iter().map(|topic| topic.name.clone()),
    );
    let results = client.call_any(&request)?.results;
    for topic in topics {
        let name = &topic.name;
        let result = results.iter().find(|result| result.resource_name == *name);
        let result = result.ok_or_else(|| Error::omitted(name))?;
        if result.error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
            topic.partitions.clear();
            continue;
        }
        Error::check(
            result.error_code,
            result.error_message.as_ref(),
            format_args!("read the properties of topic {name}"),
        )?;
        for config in &result.configs {
            let Some(value) = &config.value else { continue };
            if config.name == "min.insync.replicas" {
                topic.min_isr = value.parse().unwrap_or(1);
            }
            if config.config_source == Source::Topic as i8 {
                topic
                    .overrides
                    .insert(config.name.to_string(), value.to_string());
            }
        }
    }
    Ok(())
}
