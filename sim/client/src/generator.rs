//! Generates a request for any API and version from its schema.
//!
//! The name of a field says which entity it refers to, and so which of the cluster's names and ids it gets. Any field may instead get a
//! value at a bound of its type. A field with an unknown name gets its default or a small value.

use bytes::Bytes;
use trialog_base::acl::{Acl, CLUSTER_NAME};
use trialog_metadata::Image;
use trialog_sim_base::choice::Draws;
use trialog_sim_check::message::model::{Field, Type};
use trialog_sim_check::message::{Schema, Value, width};
use trialog_sim_machine::CLUSTER_ID;
use trialog_wire::ids::{ProducerId, Uuid};
use trialog_wire::wire::batch::{BatchOptions, RecordToWrite, encode_batch};
use trialog_wire::wire::{ApiKey, Str};

use crate::guest::{ID, NEW_TOPIC};

const METADATA_TOPIC: &str = "__cluster_metadata";
/// The attribute of a transactional batch.
const TRANSACTIONAL: i16 = 0x10;

/// The names that exist in a cluster, apart from those in its metadata.
#[derive(Clone, Debug, Default)]
pub struct Entities {
    /// Group ids.
    pub groups: Vec<Str>,
    /// The ids of transactional producers.
    pub transactional_ids: Vec<Str>,
}

/// Draws one request.
pub fn generate(draws: &mut Draws, schema: Schema, image: &Image, entities: &Entities) -> Value {
    let mut generator = Generator {
        bound_odds: draws.pick(&[1000, 30, 6]),
        acl: None,
        draws,
        schema,
        image,
        entities,
    };
    generator.structure(schema.root())
}

struct Generator<'a> {
    draws: &'a mut Draws,
    schema: Schema,
    image: &'a Image,
    entities: &'a Entities,
    /// One value in this many is at a bound. Most requests with such a value fail their validation.
    bound_odds: u64,
    /// The existing ACL that the current ACL or filter resembles.
    acl: Option<&'a Acl>,
}

/// A field that is being generated.
#[derive(Clone, Copy)]
struct Slot<'a> {
    field: &'static Field,
    /// The name of its struct.
    owner: &'a str,
    /// The earlier fields of its struct.
    siblings: &'a Value,
}

impl Generator<'_> {
    fn structure(&mut self, owner: &str) -> Value {
        if owner.contains("Acl") {
            self.acl = self.draws.choose(self.image.acls.iter());
        }
        let mut siblings = Value::Struct(Vec::new());
        for field in self.schema.fields(owner) {
            let slot = Slot {
                field,
                owner,
                siblings: &siblings,
            };
            let value = match self.is_null(slot) {
                true => Value::Null,
                false => self.value(slot, &field.ty),
            };
            if let Value::Struct(fields) = &mut siblings {
                fields.push((&field.name, value));
            }
        }
        siblings
    }

    fn is_at_bound(&mut self) -> bool {
        self.draws.one_in(self.bound_odds)
    }

    fn is_null(
        &mut self,
        Slot {
            field, siblings, ..
        }: Slot,
    ) -> bool {
        let may_be_null = self.schema.is_nullable(field) || field.tag.is_some();
        may_be_null
            && match field.name.as_str() {
                _ if self.is_at_bound() => self.draws.one_in(2),
                // A topic has a name or an id.
                "name" if *siblings.get("topic_id") != Value::Null => {
                    siblings.get("topic_id").id() != Uuid::ZERO
                }
                "records" | "value" => false,
                "cursor" | "assignments" => !self.draws.one_in(4),
                _ => self.draws.below(5) < 2,
            }
    }

    fn value(&mut self, slot: Slot, ty: &Type) -> Value {
        match ty {
            Type::Struct(name) => self.structure(name),
            Type::Array(element) => self.list(slot, element),
            Type::String if self.is_at_bound() => Value::Text(match self.draws.below(6) {
                0 => "x".repeat(self.draws.pick(&[249, 250, 32_767])).into(),
                _ => self
                    .draws
                    .pick(&["", "", "*", ".", "-1", "é \0", METADATA_TOPIC])
                    .into(),
            }),
            Type::String => Value::Text(self.text(slot)),
            Type::Uuid => Value::Id(self.id(slot)),
            Type::Bytes => Value::Bytes(Bytes::from_static(self.draws.pick(&[
                &[][..],
                &[0; 4],
                &[0xff; 32],
            ]))),
            Type::Records | Type::Parts => Value::Bytes(self.records()),
            Type::Bool => Value::Int(self.draws.below(2) as i64),
            // The bits of 0, 1, a million, -1, infinity and NaN.
            Type::Float64 => Value::Int(
                i64::from(
                    self.draws
                        .pick(&[0, 0x3ff0, 0x412f, 0x412f, -0x4010, 0x7ff0, 0x7ff8]),
                ) << 48,
            ),
            _ if self.is_at_bound() => {
                let max = i64::MAX >> (64 - 8 * width(ty));
                Value::Int(self.draws.pick(&[!max, -2, -1, 0, 1, max - 1, max]))
            }
            _ => Value::Int(self.number(slot)),
        }
    }

    fn list(&mut self, slot: Slot, element: &Type) -> Value {
        let len = match slot.field.name.as_str() {
            _ if self.is_at_bound() => self.draws.pick(&[0, 0, 5]),
            "assignments" | "configs" | "forgotten_topics_data" => self.draws.pick(&[0, 0, 1]),
            name if name.contains("_filter") => self.draws.pick(&[0, 0, 0, 0, 1]),
            _ if self.is_for_quorum() => 1,
            "transactional_ids" | "group_ids" | "groups" => self.draws.between(1, 4),
            "topics" if self.schema.api == ApiKey::DescribeTopicPartitions => self.draws.below(4),
            _ => self.draws.pick(&[1, 1, 2, 3]),
        };
        let mut items: Vec<Value> = Vec::new();
        for _ in 0..len {
            let duplicate = items.first().filter(|_| self.is_at_bound()).cloned();
            items.push(duplicate.unwrap_or_else(|| self.value(slot, element)));
        }
        // Metadata takes another path for more than 1,000 topics.
        if self.schema.api == ApiKey::Metadata && self.draws.one_in(30) {
            items = items.into_iter().cycle().take(1001).collect();
        }
        Value::List(items)
    }

    /// Whether the request names the metadata partition.
    fn is_for_quorum(&self) -> bool {
        let name = self.schema.api.name();
        name.contains("Quorum") || name == "Vote" || name == "FetchSnapshot"
    }

    fn text(
        &mut self,
        Slot {
            field,
            owner,
            siblings,
        }: Slot,
    ) -> Str {
        let options: &[&'static str] = match (field.name.as_str(), self.acl) {
            ("resource_name" | "resource_name_filter", Some(acl)) if !self.draws.one_in(3) => {
                return acl.resource_name.clone();
            }
            ("principal" | "principal_filter", Some(acl)) => return acl.principal.clone(),
            ("host" | "host_filter", Some(acl)) => return acl.host.clone(),
            ("resource_name" | "resource_name_filter", _) => {
                match siblings.get("resource_type").int() {
                    Some(4) if owner.contains("Acl") => &[CLUSTER_NAME],
                    Some(4 | 8) => &["", "1", "2"],
                    Some(3 | 32) => return self.group(),
                    _ => return self.topic(),
                }
            }
            ("name", _) if owner.ends_with("Config") => &[
                "retention.ms",
                "log.retention.ms",
                "consumer.session.timeout.ms",
            ],
            ("name", _) if !owner.contains("Topic") => &["range", "CONTROLLER", "metadata.version"],
            ("name" | "topic" | "topic_name" | "topic_names" | "subscribed_topic_names", _) => {
                return self.topic();
            }
            ("group_id" | "group_ids" | "groups" | "groups_names", _) => return self.group(),
            ("key", _) if owner == "OpData" => &["producer_byte_rate", "request_percentage"],
            ("key" | "coordinator_keys", _) if self.draws.one_in(2) => return self.group(),
            ("key" | "coordinator_keys", _) => return self.transactional_id(),
            ("subscribed_topic_regex" | "transactional_id_pattern", _) => &[".*", ".*-.*", "g.*"],
            (name, _) if name.contains("transactional_id") => return self.transactional_id(),
            ("source_topics" | "repartition_sink_topics", _) => return self.topic(),
            ("cluster_id", _) => &[CLUSTER_ID],
            ("entity_type", _) => &["user", "client-id"],
            ("feature", _) => &["metadata.version", "group.version"],
            ("path", _) => &["/data/0", "/data/1"],
            ("protocol_type", _) => &["consumer"],
            ("server_assignor", _) => &["uniform", "range"],
            ("value", _) => &["50000", "1"],
            _ => &["", "a", "b"],
        };
        self.draws.pick(options).into()
    }

    fn topic(&mut self) -> Str {
        if self.is_for_quorum() {
            return METADATA_TOPIC.into();
        }
        let new_odds = if self.schema.api == ApiKey::CreateTopics {
            3
        } else {
            1
        };
        let names = self.image.topics.iter().map(|topic| &topic.name);
        match self.draws.choose(names) {
            Some(name) if self.draws.below(5) >= new_odds => name.clone(),
            Some(name) if self.draws.one_in(2) => format!("{}x", name.as_str()).into(),
            _ => NEW_TOPIC.into(),
        }
    }

    fn group(&mut self) -> Str {
        let entities = self.entities;
        self.existing_or_new(&entities.groups)
    }

    fn transactional_id(&mut self) -> Str {
        let entities = self.entities;
        self.existing_or_new(&entities.transactional_ids)
    }

    fn existing_or_new(&mut self, existing: &[Str]) -> Str {
        let name = self
            .draws
            .choose(existing)
            .filter(|_| !self.draws.one_in(4));
        name.map_or(ID.into(), Str::clone)
    }

    fn id(
        &mut self,
        Slot {
            field, siblings, ..
        }: Slot,
    ) -> Uuid {
        let topic = self.draws.choose(self.image.topics.iter());
        let may_have_name = self.schema.api == ApiKey::Metadata
            && (self.schema.version < 12 || !self.draws.one_in(3));
        match topic {
            Some(topic) if self.is_at_bound() => {
                self.draws.pick(&[topic.id, Uuid::ZERO, Uuid([0xff; 16])])
            }
            _ if may_have_name || siblings.get("name").text().is_some() => Uuid::ZERO,
            Some(topic) if field.name == "topic_id" => topic.id,
            _ => Uuid([self.draws.below(2) as u8; 16]),
        }
    }

    fn number(
        &mut self,
        Slot {
            field, siblings, ..
        }: Slot,
    ) -> i64 {
        let broker = self.draws.choose(self.image.brokers.values());
        let (any, is_filter) = (1, self.schema.api != ApiKey::CreateAcls);
        let options: &[i64] = match (field.name.as_str(), self.acl) {
            ("pattern_type_filter", Some(_)) if self.draws.one_in(3) => &[2],
            (_, Some(_)) if is_filter && self.draws.one_in(2) => &[any],
            ("resource_type" | "resource_type_filter", Some(acl)) => &[acl.resource_type.into()],
            ("resource_pattern_type" | "pattern_type_filter", Some(acl)) => {
                &[acl.pattern_type.into()]
            }
            ("operation", Some(acl)) => &[acl.operation.into(), acl.operation.into(), 2, 8],
            ("permission_type", Some(_)) => &[2, 3, 3],
            ("resource_type" | "resource_types", _) => &[2, 2, 2, 4, 8, 16, 32, 32],
            ("acks", _) => &[-1, 0, 1, 1, 1],
            ("endpoint_type" | "mechanism", _) => &[1, 2],
            ("key_type" | "isolation_level" | "election_type", _) => &[0, 1],
            ("max_wait_ms" | "session_id", _) => &[0],
            ("member_epoch", _) => &[0, 0, -1, 1],
            ("num_partitions" | "replication_factor", _) => &[-1, 1],
            ("replica_id", _) if self.draws.one_in(2) => &[-1],
            ("broker_epoch", _) => {
                let id = siblings.get("broker_id").int().unwrap_or(0) as i32;
                &[self
                    .image
                    .brokers
                    .get(&id)
                    .map_or(-1, |broker| broker.broker_epoch)]
            }
            (
                "broker_id" | "broker_ids" | "replica_id" | "replicas" | "leader_id" | "voter_id"
                | "controller_id",
                _,
            ) => &[broker.map_or(1, |broker| broker.broker_id.into())],
            ("partition" | "partitions" | "partition_index" | "partition_indexes" | "index", _) => {
                &[0, 0, 0, 1, 2]
            }
            (name, _) if name.ends_with("timeout_ms") || name.ends_with("max_bytes") => &[10_000],
            _ => match field.default.as_ref().and_then(|text| text.parse().ok()) {
                Some(default) if !self.draws.one_in(4) => return default,
                _ => &[-1, 0, 0, 1, 2, 10],
            },
        };
        self.draws.pick(options)
    }

    fn records(&mut self) -> Bytes {
        let options = match self.draws.one_in(6) {
            true => BatchOptions {
                attributes: TRANSACTIONAL,
                producer_id: ProducerId(self.draws.below(3) as i64),
                producer_epoch: 0,
                base_sequence: 0,
            },
            false => BatchOptions::default(),
        };
        let mut field = || {
            self.draws
                .pick(&[None, Some(""), Some("a")])
                .map(Bytes::from)
        };
        let record = RecordToWrite {
            key: field(),
            value: field(),
            ..Default::default()
        };
        let batch = encode_batch(options, &[record]);
        match self.is_at_bound() {
            true => batch.slice(..self.draws.pick(&[0, 12, 20])),
            false => batch,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use trialog_core::node::api_table;
    use trialog_sim_base::message;
    use trialog_sim_check::authorization::{Case, Rights, row};
    use trialog_wire::wire::{self, Message, Reader, RequestHeader};

    use super::*;
    use crate::guest::USERS;

    fn image() -> Image {
        let mut image = Image::default();
        let topic = message!(TopicRecord {
            name: "t".into(),
            topic_id: Uuid([7; 16])
        });
        image
            .apply(topic.into(), &mut Default::default())
            .expect("a new topic");
        image
    }

    /// Twenty requests for each served version of each API.
    fn requests(image: &Image) -> Vec<(Schema, Vec<Value>)> {
        let apis = [false, true].into_iter().flat_map(api_table::apis);
        let schemas = apis.flat_map(|api| {
            api_table::served_versions(api).map(move |version| Schema::request(api, version))
        });
        let mut draws = Draws::new(1, "test", 0);
        let mut draw = |schema| {
            Vec::from_iter(
                (0..20).map(|_| generate(&mut draws, schema, image, &Entities::default())),
            )
        };
        schemas.map(|schema| (schema, draw(schema))).collect()
    }

    #[test]
    fn the_nodes_decode_every_generated_request() {
        type Decoder = fn(&mut Reader, i16) -> bool;
        macro_rules! decoders {
            ($(($module:ident $message:ident $kind:ident))*) => {
                [$((wire::messages::$message::NAME, (|reader, version| wire::messages::$message::decode(reader, version).is_ok()) as Decoder)),*]
            };
        }
        let decoders = BTreeMap::from(trialog_wire::for_each_message!(decoders));
        for (schema, requests) in requests(&image()) {
            for request in requests {
                let mut reader = Reader::new(schema.encode(&request));
                let header = RequestHeader::decode(&mut reader).expect("a header");
                assert_eq!((header.api, header.version), (schema.api, schema.version));
                let is_decoded = decoders[schema.root()](&mut reader, schema.version);
                assert!(
                    is_decoded && reader.remaining() == 0,
                    "{:?} v{}: {request:?}",
                    schema.api,
                    schema.version
                );
            }
        }
    }

    /// A row with a misspelt field would check nothing.
    #[test]
    fn every_api_has_a_row_that_denies_a_user_without_rights() {
        use ApiKey::*;
        let image = image();
        for (Schema { api, version, .. }, requests) in requests(&image) {
            assert!(
                row(api).is_some(),
                "{api:?} needs a row in check/authorization/table.rs"
            );
            let is_denied = |request| {
                let case = Case {
                    api,
                    version,
                    request,
                    is_on_controller: api == DescribeCluster,
                    rights: Rights {
                        acls: &image.acls,
                        user: USERS[0],
                        allow_everyone: false,
                    },
                    image: &image,
                    creates_topics: true,
                    deletes_topics: true,
                    unfiltered: None,
                };
                case.is_denied()
            };
            let is_open = matches!(
                api,
                ApiVersions
                    | ListGroups
                    | ListTransactions
                    | SaslAuthenticate
                    | SaslHandshake
                    | CreateDelegationToken
                    | RenewDelegationToken
                    | ExpireDelegationToken
                    | DescribeDelegationToken
            );
            assert_eq!(
                requests.iter().any(is_denied),
                !is_open,
                "{api:?} v{version}"
            );
        }
    }
}
