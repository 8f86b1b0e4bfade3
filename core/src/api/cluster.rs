//! Requests that read or change the cluster's metadata: from the request to the room that decides, and back.
//!
//! Owns nothing but the way: what is read comes from the committed image; what changes is decided by the controller, and its answer
//! leaves when the records are committed and the image has them.

use super::connection::Answer;
use super::init_producer_id;
use super::{
    Api, Asked, Rooms, Waiting, alter_configs, api_versions, body, create_partitions,
    create_topics, delete_topics, describe_cluster, metadata, metadata_listing, update_features,
};
use crate::controller::{Controller, Outcome};
use crate::event::{Event, Level};
use crate::ids::{Offset, RequestId};
use crate::io::{CloseWhy, Cx};
use crate::mutant::Mutant;
use crate::wire::{
    AlterConfigsRequest, ApiKey, ApiVersionsRequest, CreatePartitionsRequest, CreateTopicsRequest,
    DecodeError, DeleteTopicsRequest, DescribeClusterRequest, ErrorCode,
    IncrementalAlterConfigsRequest, InitProducerIdRequest, Message, MetadataRequest, NoOpRecord,
    Reader, Str, UpdateFeaturesRequest,
};

impl Api {
    pub(super) fn api_versions(
        &mut self,
        rooms: &Rooms,
        cx: &mut Cx,
        asked: Asked,
        request: &ApiVersionsRequest,
    ) {
        let (version, view) = (asked.version, rooms.seen_from(asked));
        let controller = rooms.is_controller_listener(asked.listener);
        let kraft_version = rooms.quorum.kraft_version();
        let response = api_versions::handle(request, version, controller, view, kraft_version);
        self.reply(cx, asked, &response);
    }

    /// A client that is newer than this node learns what it may ask. KIP-511.
    pub(super) fn unknown_api_versions(&mut self, cx: &mut Cx, asked: Asked) {
        let response = api_versions::unsupported_version();
        let answer = self.encode(cx, asked, 0, &response);
        self.connections.finish(asked.id, answer, cx.out);
    }

    pub(super) fn metadata(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        asked: Asked,
        request: MetadataRequest,
    ) {
        let room = self.connections.request_room();
        if let Some(next) = metadata_listing::long(&request, asked.version, rooms, room) {
            return self.begin_metadata_listing(asked, request, next);
        }
        let (response, missing) = metadata::handle(&request, asked.version, rooms.seen_from(asked));
        rooms.create_missing(cx, &missing);
        self.reply(cx, asked, &response);
    }

    pub(super) fn describe_cluster(
        &mut self,
        rooms: &Rooms,
        cx: &mut Cx,
        asked: Asked,
        request: &DescribeClusterRequest,
    ) {
        let (version, view) = (asked.version, rooms.seen_from(asked));
        let response = if rooms.is_controller_listener(asked.listener) {
            let leader = rooms.quorum.leader();
            describe_cluster::handle_by_controller(request, version, view, leader)
        } else {
            describe_cluster::handle(request, version, view)
        };
        self.reply(cx, asked, &response);
    }

    pub(super) fn create_topics(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        asked: Asked,
        request: &CreateTopicsRequest,
    ) {
        let controller = &mut rooms.controller;
        let outcome = create_topics::handle(request, asked.version, controller, cx.rng);
        let topics = outcome.response.topics.iter();
        let exist = topics.filter(|topic| {
            matches!(
                topic.error_code,
                ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS
            )
        });
        let names = exist.map(|topic| topic.name.clone()).collect();
        self.change(rooms, cx, asked, outcome);
        self.expect_logs(asked.id, names);
    }

    pub(super) fn delete_topics(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        asked: Asked,
        request: &DeleteTopicsRequest,
    ) {
        let outcome = delete_topics::handle(request, asked.version, &mut rooms.controller);
        self.change(rooms, cx, asked, outcome);
    }

    pub(super) fn create_partitions(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        asked: Asked,
        request: &CreatePartitionsRequest,
    ) {
        let outcome = create_partitions::handle(request, &mut rooms.controller, cx.rng);
        let topics = outcome.response.results.iter();
        let grown = topics.filter(|topic| topic.error_code == ErrorCode::NONE);
        let names = grown.map(|topic| topic.name.clone()).collect();
        self.change(rooms, cx, asked, outcome);
        self.expect_logs(asked.id, names);
    }

    pub(super) fn init_producer_id(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        asked: Asked,
        request: &InitProducerIdRequest,
    ) {
        let (node, epoch) = (rooms.node.0, rooms.broker_epoch());
        let timeout_ms_max = rooms.config.int("transaction.max.timeout.ms");
        let (ids, controller) = (&mut self.producer_ids, &mut rooms.controller);
        let outcome =
            init_producer_id::handle(request, ids, controller, node, epoch, timeout_ms_max);
        if let Some(last) = rooms.append_metadata(cx, &outcome.records) {
            ids.appended(last);
        }
        let block = ids.committed_with();
        let block = block.filter(|_| outcome.response.error_code == ErrorCode::NONE);
        let answer = self.encode(cx, asked, asked.version, &outcome.response);
        self.finish_when_committed(rooms, cx, asked.id, block, answer);
    }

    pub(super) fn alter_configs(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        asked: Asked,
        request: &AlterConfigsRequest,
    ) {
        if self.alters_too_much(cx, asked, request.resources.len()) {
            return;
        }
        let (node, controller) = rooms.asked_to_alter(asked);
        let outcome = alter_configs::handle(request, node, controller, cx.mutants);
        self.change(rooms, cx, asked, outcome);
    }

    pub(super) fn incremental_alter_configs(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        asked: Asked,
        request: &IncrementalAlterConfigsRequest,
    ) {
        if self.alters_too_much(cx, asked, request.resources.len()) {
            return;
        }
        let (node, controller) = rooms.asked_to_alter(asked);
        let outcome = alter_configs::handle_incremental(request, node, controller, cx.mutants);
        self.change(rooms, cx, asked, outcome);
    }

    /// Answers a request to alter properties that this broker cannot go by, though another node is the controller; true if it did.
    pub(super) fn refuses_to_alter(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        asked: Asked,
        mut reader: Reader,
    ) -> Result<bool, DecodeError> {
        match asked.api {
            ApiKey::AlterConfigs => {
                let request: AlterConfigsRequest = body(&mut reader, asked)?;
                if self.alters_too_much(cx, asked, request.resources.len()) {
                    return Ok(true);
                }
                let answer = alter_configs::refuse(&request, rooms.asked_to_alter(asked).0);
                let answer = answer.map(|answer| self.reply(cx, asked, &answer));
                Ok(answer.is_some())
            }
            ApiKey::IncrementalAlterConfigs => {
                let request: IncrementalAlterConfigsRequest = body(&mut reader, asked)?;
                if self.alters_too_much(cx, asked, request.resources.len()) {
                    return Ok(true);
                }
                let node = rooms.asked_to_alter(asked).0;
                let answer = alter_configs::refuse_incremental(&request, node);
                let answer = answer.map(|answer| self.reply(cx, asked, &answer));
                Ok(answer.is_some())
            }
            _ => Ok(false),
        }
    }

    /// Closes the connection if even to refuse so many resources would take too much; true if it did.
    fn alters_too_much(&mut self, cx: &mut Cx, asked: Asked, resources: usize) -> bool {
        let too_many = resources > alter_configs::RESOURCES_MAX;
        if too_many {
            let why =
                format!("the request alters {resources} resources, too many to fit in a response");
            let answer = Answer::Close(CloseWhy::Malformed(why));
            self.connections.finish(asked.id, answer, cx.out);
        }
        too_many
    }

    pub(super) fn update_features(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        asked: Asked,
        request: &UpdateFeaturesRequest,
    ) {
        let kraft_version = rooms.quorum.kraft_version();
        let controller = &mut rooms.controller;
        let outcome = update_features::handle(request, asked.version, controller, kraft_version);
        self.change(rooms, cx, asked, outcome);
    }

    /// Dynamic properties of brokers have changed: from now on this node goes by them.
    pub fn reconfigure(&mut self, rooms: &mut Rooms, cx: &mut Cx) {
        rooms.config = rooms.file.overlaid(rooms.image.dynamic(rooms.node.0));
        let expiration_ms = rooms.config.int("producer.id.expiration.ms");
        rooms.store.expire_producers_after(expiration_ms);
        let connections = &mut self.connections;
        connections.reconfigure(cx.now.mono, &rooms.config, cx.out);
    }

    /// Writes what the controller decided; the answer leaves when that is committed and the image has it.
    pub(super) fn change<M: Message>(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        asked: Asked,
        outcome: Outcome<M>,
    ) {
        let answer = self.encode(cx, asked, asked.version, &outcome.response);
        if rooms.controller.is_creating() {
            self.creator = Some(asked.id);
            self.requests.insert(
                asked.id,
                Waiting::Creation {
                    answer,
                    topics: Vec::new(),
                },
            );
            return;
        }
        let last = match outcome.records.is_empty() {
            true => rooms.confirm_decision(cx),
            false => rooms.append_metadata(cx, &outcome.records),
        };
        self.finish_when_committed(rooms, cx, asked.id, last, answer);
    }

    /// The last record of a large creation was appended, at `last`: its answer leaves when that is committed.
    pub fn on_created(&mut self, rooms: &Rooms, cx: &mut Cx, last: Option<Offset>) {
        let Some(id) = self.creator.take() else {
            return;
        };
        if let Some(Waiting::Creation { answer, topics }) = self.requests.remove(&id) {
            self.finish_when_committed(rooms, cx, id, last, answer);
            self.expect_logs(id, topics);
        }
    }

    pub(super) fn finish_when_committed(
        &mut self,
        rooms: &Rooms,
        cx: &mut Cx,
        id: RequestId,
        last: Option<Offset>,
        answer: Answer,
    ) {
        let waits = |last: &Offset| {
            *last > rooms.image.offset && !cx.mutants.has(Mutant::AnswerUncommittedMetadata)
        };
        match last.filter(waits) {
            Some(last) => {
                self.commits.insert((last, id));
                let waiting = Waiting::Commit {
                    answer,
                    topics: Vec::new(),
                };
                self.requests.insert(id, waiting);
            }
            None => self.connections.finish(id, answer, cx.out),
        }
    }
}

impl Rooms {
    /// The cluster as a client on its listener sees it.
    pub(super) fn seen_from(&self, asked: Asked) -> metadata::View<'_> {
        metadata::View {
            image: &self.image,
            config: &self.config,
            cluster_id: self.store.cluster_id().unwrap_or_default(),
            listener: self.listener_name(asked.listener).unwrap_or_default(),
            node: self.node,
            partitions: &self.partitions,
        }
    }

    /// This node as a request to alter properties finds it, and who decides.
    fn asked_to_alter(&mut self, asked: Asked) -> (alter_configs::Asked<'_>, &mut Controller) {
        let node = alter_configs::Asked {
            as_controller: self.is_controller_listener(asked.listener),
            file: &self.file,
            config: &self.config,
            image: &self.image,
        };
        (node, &mut self.controller)
    }

    /// The controller decided to change nothing. Another one may be active by now, and have changed what that rests on: where there are others,
    /// a record that says nothing must be committed before the answer leaves. Returns the offset that must be.
    fn confirm_decision(&mut self, cx: &mut Cx) -> Option<Offset> {
        if self.quorum.is_alone() || cx.mutants.has(Mutant::AnswerUnconfirmed) {
            return self.append_metadata(cx, &[]);
        }
        self.append_metadata(cx, &[(NoOpRecord::default().into(), 0)])
    }

    /// Creates topics that somebody asked for by asking for their metadata. While the controller is busy nothing is created: the answer
    /// makes the client ask again.
    pub(super) fn create_missing(&mut self, cx: &mut Cx, missing: &[Str]) {
        if missing.is_empty() || self.controller.is_busy() {
            return;
        }
        let alone = self.config.is_standalone() && self.image.brokers.len() <= 1;
        let create = metadata::auto_creation(&self.config, missing, alone);
        let brokers = self.image.brokers.len();
        for topic in &create.topics {
            let (name, factor) = (&topic.name, topic.replication_factor);
            if usize::try_from(factor).is_ok_and(|factor| factor > brokers)
                && self.unmet_factors.insert(factor)
            {
                let message = format!(
                    "{name} cannot be created yet: it needs {factor} replicas, and {brokers} brokers are registered. Start more brokers, or lower offsets.topic.replication.factor (for consumer groups) or default.replication.factor"
                );
                let level = Level::Warn;
                cx.out.event(Event::Note { level, message });
            }
        }
        if !self.controller.is_active() {
            self.wanted = Some(create);
            return;
        }
        let outcome = self.controller.create_topics(&create, 7, cx.rng);
        self.append_metadata(cx, &outcome.records);
    }
}
