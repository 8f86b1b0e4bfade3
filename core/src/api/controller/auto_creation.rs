//! Creates the missing topics that Metadata and FindCoordinator requests name, and the internal topics of streams groups.
//!
//! No response waits for a creation, and a failed one is not retried: the client repeats its request.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trialog_base::config::replication::internal_factor;
use trialog_base::config::{BrokerKey, Config, broker_key, topic_key};
use trialog_base::event::{Event, Level, Requester};
use trialog_base::io::Cx;
use trialog_base::trigger::Trigger;
use trialog_controller::is_internal_topic;
use trialog_metadata::Image;
use trialog_wire::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use trialog_wire::ids::NodeId;
use trialog_wire::{
    CreateTopicsRequest, EnvelopeRequest, ErrorCode, Str, decode_response, request_frame,
};

use super::replica_limit::{LatestRejection, report_limit};
use super::{CreationRoute, Purpose, envelope};
use crate::api::audit;
use crate::api::connection::Connections;
use crate::api::context::Client;
use crate::controller_client::{ControllerClient, Reply};

const TIMEOUT: Duration = Duration::from_secs(30);
/// Every controller with a metadata quorum serves this version of CreateTopics.
const ENVELOPED_VERSION: i16 = 7;
/// No further creation starts while this many topics are pending.
const PENDING_MAX: usize = 200;
/// The most failures that are remembered.
const FAILURES_MAX: usize = 1000;

#[derive(Clone, Debug, Default)]
pub struct AutoCreation {
    /// The quorum's voters.
    pub voters: Vec<NodeId>,
    pub rejection: LatestRejection,
    /// The unsent requests, each with the client whose rights and quota apply, if any.
    unsent: Vec<(CreateTopicsRequest, Option<Client>)>,
    /// The topics that are unsent or wait for the controller's response.
    pending: BTreeSet<Str>,
    /// Why the last creation of a topic failed.
    failures: BTreeMap<Str, String>,
    /// Replication factors for which the log has warned of too few brokers.
    unmet_factors: BTreeSet<i16>,
}

impl AutoCreation {
    /// Queues the creation of the coordinators' `missing` topics, with this broker's rights.
    pub fn request(&mut self, cx: &mut Cx, config: &Config, image: &Image, missing: Vec<Str>) {
        self.request_for(cx, config, image, missing, None);
    }

    /// Queues the creation of those `missing` topics that are not pending already. The caller has checked that `client` may create them.
    pub fn request_for(
        &mut self,
        cx: &mut Cx,
        config: &Config,
        image: &Image,
        mut missing: Vec<Str>,
        client: Option<&Client>,
    ) {
        if self.pending.len() >= PENDING_MAX {
            return;
        }
        missing.retain(|name| self.pending.insert(name.clone()));
        if missing.is_empty() {
            return;
        }
        let brokers = image.brokers.len();
        let is_broker = |id: &NodeId| image.brokers.contains_key(&id.0);
        let are_all_voters_brokers = !self.voters.is_empty() && self.voters.iter().all(is_broker);
        let unset_factor = internal_factor(brokers, are_all_voters_brokers);
        let create = create_request(config, &missing, unset_factor);
        for topic in &create.topics {
            let (name, factor) = (&topic.name, topic.replication_factor);
            if usize::try_from(factor).is_ok_and(|factor| factor > brokers)
                && self.unmet_factors.insert(factor)
            {
                let message = format!(
                    "{name} cannot be created yet: it needs {factor} replicas, and {brokers} brokers are registered. Start more brokers, or lower offsets.topic.replication.factor (for consumer groups), transaction.state.log.replication.factor (for transactions), share.coordinator.state.topic.replication.factor (for share groups), rlmm.config.remote.log.metadata.topic.replication.factor (for tiered storage) or default.replication.factor"
                );
                let level = Level::Warn;
                cx.out.event(Event::Note { level, message });
            }
        }
        self.unsent.push((create, client.cloned()));
        cx.wake(Trigger::Forward);
    }

    /// As [`AutoCreation::request_for`], for topics with their own partition counts and properties.
    pub fn request_topics(
        &mut self,
        cx: &mut Cx,
        mut topics: Vec<CreatableTopic>,
        client: Option<&Client>,
    ) {
        topics.retain(|topic| {
            self.pending.len() < PENDING_MAX && self.pending.insert(topic.name.clone())
        });
        if !topics.is_empty() {
            let create = CreateTopicsRequest {
                topics,
                ..Default::default()
            };
            self.unsent.push((create, client.cloned()));
            cx.wake(Trigger::Forward);
        }
    }

    /// Why the last attempt to create `topic` was rejected, if it was.
    pub fn last_failure(&self, topic: &str) -> Option<&String> {
        self.failures.get(topic)
    }

    /// Passes the queued creations to the controller client, except those above their client's `controller_mutation_rate`.
    pub fn flush(
        &mut self,
        cx: &mut Cx,
        config: &Config,
        conns: &mut Connections,
        client: &mut ControllerClient<Purpose>,
    ) {
        for (mut request, sender) in std::mem::take(&mut self.unsent) {
            // The quota has a timer.
            cx.wake(Trigger::Requests);
            request.topics.retain(|topic| {
                let partitions = u64::try_from(topic.num_partitions)
                    .unwrap_or(config.num_partitions().unsigned_abs());
                let is_allowed = sender
                    .as_ref()
                    .is_none_or(|sender| conns.charge_creation(cx.now.mono, sender, partitions));
                if !is_allowed {
                    self.pending.remove(&topic.name);
                    self.note_result(cx, &topic.name, ErrorCode::THROTTLING_QUOTA_EXCEEDED, None);
                }
                is_allowed
            });
            if request.topics.is_empty() {
                continue;
            }
            let names = request.topics.iter().map(|topic| topic.name.clone());
            let names = names.collect();
            let purpose = |route| Purpose::Topics { names, route };
            if client.active() == Some(client.node()) {
                let broker = || Requester {
                    user: Str::EMPTY,
                    client_id: format!("broker-{}", client.node()).into(),
                    address: Str::EMPTY,
                };
                let by = sender.map_or_else(broker, |sender| sender.requester());
                client.send(cx, purpose(CreationRoute::Local(by)), request, TIMEOUT);
            } else if let Some(envelope) = sender.and_then(|sender| in_envelope(&sender, &request))
            {
                client.send(cx, purpose(CreationRoute::Enveloped), envelope, TIMEOUT);
            } else {
                client.send(cx, purpose(CreationRoute::Direct), request, TIMEOUT);
            }
        }
    }

    /// The creation of `names` has succeeded or failed.
    pub fn on_response(
        &mut self,
        cx: &mut Cx,
        image: &Image,
        names: &[Str],
        route: CreationRoute,
        reply: &Reply,
    ) {
        for name in names {
            self.pending.remove(name);
        }
        let response = match route {
            CreationRoute::Enveloped => reply.decode::<EnvelopeRequest>().and_then(|envelope| {
                let decoded = decode_response::<CreateTopicsRequest>(
                    envelope.response_data?,
                    ENVELOPED_VERSION,
                );
                Some(decoded.ok()?.1)
            }),
            CreationRoute::Local(_) | CreationRoute::Direct => {
                reply.decode::<CreateTopicsRequest>()
            }
        };
        if let CreationRoute::Local(by) = route {
            let results = response.iter().flat_map(|response| &response.topics);
            for topic in results.clone() {
                let error = (topic.error_code, topic.error_message.as_deref());
                report_limit(cx, &topic.name, error, || by.clone());
            }
            let created = results.filter(|result| result.error_code == ErrorCode::NONE);
            let created = created.filter_map(|result| image.topics.by_id(result.topic_id));
            let changes = created.map(|topic| audit::topic_created(image, topic));
            cx.out.audit(|| by, changes);
        }
        for topic in response.into_iter().flat_map(|response| response.topics) {
            self.note_result(
                cx,
                &topic.name,
                topic.error_code,
                topic.error_message.as_deref(),
            );
        }
    }

    fn note_result(&mut self, cx: &mut Cx, topic: &Str, error: ErrorCode, message: Option<&str>) {
        self.rejection.note(cx.now.mono, topic, error, message);
        let previous = self.failures.remove(topic);
        if error == ErrorCode::NONE || error == ErrorCode::TOPIC_ALREADY_EXISTS {
            return;
        }
        if self.failures.len() >= FAILURES_MAX {
            self.failures.pop_first();
        }
        let why = format!("{error}. {:.300}", message.unwrap_or_default());
        // The clients of a coordinator only see COORDINATOR_NOT_AVAILABLE until they time out.
        if is_internal_topic(topic) && !error.is_retriable() && previous.as_ref() != Some(&why) {
            let message = format!("{topic} was not created, so it has no coordinators yet: {why}");
            let level = Level::Warn;
            cx.out.event(Event::Note { level, message });
        }
        self.failures.insert(topic.detached(), why);
    }
}

/// A remote controller checks the client's rights, so that the broker's principal does not need Create. It also logs the client.
fn in_envelope(client: &Client, request: &CreateTopicsRequest) -> Option<EnvelopeRequest> {
    let frame = request_frame(ENVELOPED_VERSION, 0, Some(client.id.clone()), request).ok()?;
    Some(envelope::wrap(client, frame.to_bytes().slice(4..)))
}

/// The request that creates `names`. An internal topic gets `unset_factor` replicas unless its
/// property is set.
fn create_request(config: &Config, names: &[Str], unset_factor: usize) -> CreateTopicsRequest {
    // This broker's explicit settings override the controller's defaults.
    let set = |key: BrokerKey<i64>| {
        if config.set().contains_key(key.name) {
            config.get(key)
        } else {
            -1
        }
    };
    let topics = names.iter().map(|name| {
        let topic = CreatableTopic {
            name: name.clone(),
            num_partitions: i32::try_from(set(broker_key::NUM_PARTITIONS)).unwrap_or(-1),
            replication_factor: i16::try_from(set(broker_key::DEFAULT_REPLICATION_FACTOR))
                .unwrap_or(-1),
            ..Default::default()
        };
        match name.as_str() {
            "__consumer_offsets" => internal(
                config,
                unset_factor,
                topic,
                InternalKeys {
                    partitions: broker_key::OFFSETS_TOPIC_NUM_PARTITIONS,
                    replication_factor: broker_key::OFFSETS_TOPIC_REPLICATION_FACTOR,
                    segment_bytes: broker_key::OFFSETS_TOPIC_SEGMENT_BYTES,
                    min_isr: None,
                },
                &[
                    ("cleanup.policy", "compact"),
                    ("compression.type", "producer"),
                ],
            ),
            trialog_base::config::tiering::METADATA_TOPIC => internal(
                config,
                unset_factor,
                topic,
                InternalKeys {
                    partitions: broker_key::RLMM_CONFIG_REMOTE_LOG_METADATA_TOPIC_NUM_PARTITIONS,
                    replication_factor:
                        broker_key::RLMM_CONFIG_REMOTE_LOG_METADATA_TOPIC_REPLICATION_FACTOR,
                    segment_bytes: broker_key::LOG_SEGMENT_BYTES,
                    min_isr: Some(broker_key::RLMM_CONFIG_REMOTE_LOG_METADATA_TOPIC_MIN_ISR),
                },
                // A lost record loses a segment, so no default of the brokers may apply.
                &[
                    ("cleanup.policy", "delete"),
                    ("retention.ms", "-1"),
                    ("retention.bytes", "-1"),
                    ("flush.messages", "1"),
                    ("flush.ms", "9223372036854775807"),
                    ("max.message.bytes", "1048588"),
                    ("unclean.leader.election.enable", "false"),
                ],
            ),
            "__transaction_state" => internal(
                config,
                unset_factor,
                topic,
                InternalKeys {
                    partitions: broker_key::TRANSACTION_STATE_LOG_NUM_PARTITIONS,
                    replication_factor: broker_key::TRANSACTION_STATE_LOG_REPLICATION_FACTOR,
                    segment_bytes: broker_key::TRANSACTION_STATE_LOG_SEGMENT_BYTES,
                    min_isr: Some(broker_key::TRANSACTION_STATE_LOG_MIN_ISR),
                },
                &[
                    ("cleanup.policy", "compact"),
                    ("compression.type", "uncompressed"),
                    ("unclean.leader.election.enable", "false"),
                ],
            ),
            "__share_group_state" => internal(
                config,
                unset_factor,
                topic,
                InternalKeys {
                    partitions: broker_key::SHARE_COORDINATOR_STATE_TOPIC_NUM_PARTITIONS,
                    replication_factor:
                        broker_key::SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR,
                    segment_bytes: broker_key::SHARE_COORDINATOR_STATE_TOPIC_SEGMENT_BYTES,
                    min_isr: Some(broker_key::SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR),
                },
                &[
                    ("cleanup.policy", "delete"),
                    ("compression.type", "producer"),
                    ("retention.ms", "-1"),
                ],
            ),
            // A consumer may subscribe before the first letter.
            _ if *name == trialog_share::leader::default_topic(config) => CreatableTopic {
                configs: dead_letter_topic(name.clone()).configs,
                ..topic
            },
            _ => topic,
        }
    });
    CreateTopicsRequest {
        topics: topics.collect(),
        ..Default::default()
    }
}

/// A topic that takes the dead letters of share groups.
pub fn dead_letter_topic(name: Str) -> CreatableTopic {
    let properties = [
        (topic_key::ERRORS_DEADLETTERQUEUE_GROUP_ENABLE.name, "true"),
        (topic_key::MESSAGE_TIMESTAMP_TYPE.name, "CreateTime"),
    ];
    let configs = properties.map(|(name, value)| CreatableTopicConfig {
        name: name.into(),
        value: Some(value.into()),
        ..Default::default()
    });
    CreatableTopic {
        name,
        num_partitions: -1,
        replication_factor: -1,
        configs: configs.into(),
        ..Default::default()
    }
}

/// The broker properties that configure an internal topic.
#[derive(Clone, Copy)]
struct InternalKeys {
    partitions: BrokerKey<i64>,
    replication_factor: BrokerKey<i64>,
    segment_bytes: BrokerKey<i64>,
    min_isr: Option<BrokerKey<i64>>,
}

/// An internal topic, configured by `keys` and the topic properties `fixed`.
fn internal(
    config: &Config,
    unset_factor: usize,
    topic: CreatableTopic,
    keys: InternalKeys,
    fixed: &[(&'static str, &'static str)],
) -> CreatableTopic {
    // The request never leaves the factor open, because Kafka's controller would then choose one
    // replica.
    let explicit_factor = config.explicit(keys.replication_factor);
    let factor = explicit_factor.unwrap_or(unset_factor as i64);
    // With the default minimum of 2, either of two brokers would stop the topic. The cluster's
    // minimum adapts until the topic has grown.
    let is_derived_pair = explicit_factor.is_none() && factor == 2;
    let min_isr = keys
        .min_isr
        .filter(|key| !is_derived_pair || config.explicit(*key).is_some());
    let property = |name: &'static str, value: String| CreatableTopicConfig {
        name: name.into(),
        value: Some(Str::from(value)),
        ..Default::default()
    };
    let mut configs: Vec<_> = fixed
        .iter()
        .map(|(name, value)| property(name, (*value).to_owned()))
        .collect();
    configs.push(property(
        "segment.bytes",
        config.get(keys.segment_bytes).to_string(),
    ));
    if let Some(min_isr) = min_isr {
        configs.push(property(
            "min.insync.replicas",
            config.get(min_isr).to_string(),
        ));
    }
    CreatableTopic {
        num_partitions: i32::try_from(config.get(keys.partitions)).unwrap_or(-1),
        replication_factor: i16::try_from(factor).unwrap_or(-1),
        configs,
        ..topic
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn internal_topics_use_their_broker_properties() {
        let set = [
            ("offsets.topic.num.partitions", "7"),
            ("transaction.state.log.replication.factor", "3"),
        ];
        let config = Config::single(1, &["/a"], &set).expect("valid");
        let request = create_request(
            &config,
            &[
                "__consumer_offsets".into(),
                "__transaction_state".into(),
                "__share_group_state".into(),
                "t".into(),
            ],
            1,
        );
        let shapes: Vec<_> = request
            .topics
            .iter()
            .map(|topic| {
                (
                    topic.num_partitions,
                    topic.replication_factor,
                    topic.configs.len(),
                )
            })
            .collect();
        assert_eq!(shapes, [(7, 1, 3), (50, 3, 5), (50, 1, 5), (-1, -1, 0)]);
        let request = create_request(&config, &["__consumer_offsets".into()], 3);
        assert_eq!(request.topics[0].replication_factor, 3);
    }

    #[test]
    fn two_derived_replicas_get_only_a_minimum_isr_that_is_set() {
        for (set, has_min_isr) in [
            (&[][..], false),
            (&[("transaction.state.log.min.isr", "2")], true),
            (&[("transaction.state.log.replication.factor", "2")], true),
        ] {
            let config = Config::single(1, &["/a"], set).expect("valid");
            let request = create_request(&config, &["__transaction_state".into()], 2);
            let mut names = request.topics[0].configs.iter().map(|each| &each.name);
            assert_eq!(names.any(|name| name == "min.insync.replicas"), has_min_isr);
        }
    }

    #[test]
    fn other_topics_use_the_explicit_broker_defaults() {
        let set = [("num.partitions", "7"), ("default.replication.factor", "2")];
        let config = Config::single(1, &["/a"], &set).expect("valid");
        let topic = &create_request(&config, &["t".into()], 3).topics[0];
        assert_eq!((topic.num_partitions, topic.replication_factor), (7, 2));
    }
}
