//! Checks the APIs whose messages the node translates: it splits a request into parts for the coordinator, and merges their responses.
//!
//! The model sees only the parts. A request is checked if the node starts it in the step in which it arrives, and has no authorizer,
//! which would remove parts.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Debug;

use bytes::Bytes;
use trialog_base::io::{Effect, Input};
use trialog_coordinator::Waiter;
use trialog_group::{Request, RequestContext, Response};
use trialog_sim_base::difference::first_difference;
use trialog_sim_base::net::is_probe;
use trialog_sim_model::traffic::LENGTH;
use trialog_wire::ids::{ConnId, ProducerId};
use trialog_wire::wire::{
    self, ApiKey, DeleteGroupsRequest, ErrorCode, ListGroupsRequest, OffsetFetchRequest, Reader,
    RequestHeader, Str, TxnOffsetCommitRequest, decode_response, response_correlation_id,
};

use super::requests::classify;

const APIS: [ApiKey; 4] = [
    ApiKey::OffsetFetch,
    ApiKey::TxnOffsetCommit,
    ApiKey::ListGroups,
    ApiKey::DeleteGroups,
];

/// The requests of [`APIS`] that one process has not responded to.
#[derive(Clone, Debug, Default)]
pub(super) struct Translations {
    in_flight: BTreeMap<ConnId, VecDeque<Exchange>>,
    /// The connection whose only such request arrives in this step.
    arriving: Option<ConnId>,
}

#[derive(Clone, Debug)]
struct Exchange {
    header: RequestHeader,
    body: Reader,
    parts: Vec<Part>,
    /// The number of offsets partitions that the node led when it started the request.
    led: usize,
}

#[derive(Clone, Debug)]
struct Part {
    waiter: Waiter,
    request: Request,
    response: Option<Response>,
}

impl Translations {
    pub(super) fn receive(&mut self, input: &Input) {
        self.arriving = None;
        if let Input::Closed { conn, .. } = input {
            self.in_flight.remove(conn);
        }
        let Input::Frame { conn, frame } = input else {
            return;
        };
        let is_translated = |api: &ApiKey| frame.starts_with(&api.code().to_be_bytes());
        if is_probe(*conn) || !APIS.iter().any(is_translated) {
            return;
        }
        let mut body = Reader::new(frame.clone());
        if let Ok(header) = RequestHeader::decode(&mut body) {
            let queue = self.in_flight.entry(*conn).or_default();
            self.arriving = queue.is_empty().then_some(*conn);
            queue.push_back(Exchange {
                header,
                body,
                parts: Vec::new(),
                led: 0,
            });
        }
    }

    /// The coordinator, which leads `led` partitions, receives a part.
    pub(super) fn submitted(&mut self, from: &RequestContext, request: &Request, led: usize) {
        let queue = self.arriving.and_then(|conn| self.in_flight.get_mut(&conn));
        let arriving = queue.and_then(VecDeque::front_mut);
        let Some(exchange) = arriving.filter(|exchange| exchange.may_have(from, request)) else {
            return self.repeated(from, request, led);
        };
        // An older connection of the same client has started a request too.
        let is_other = |part: &Part| part.waiter.request != from.waiter.request;
        if exchange.parts.iter().any(is_other) {
            exchange.parts.clear();
            self.arriving = None;
            return;
        }
        exchange.add(from, request, led);
    }

    /// A query whose response did not fit into memory runs again, under a new request id. Its
    /// response must then be made of the parts of that run.
    fn repeated(&mut self, from: &RequestContext, request: &Request, led: usize) {
        let oldest = self.in_flight.values_mut().filter_map(VecDeque::front_mut);
        for exchange in oldest.filter(|exchange| exchange.may_have(from, request)) {
            let Some(first) = exchange.parts.first() else {
                continue;
            };
            let is_query = matches!(
                exchange.header.api,
                ApiKey::OffsetFetch | ApiKey::ListGroups
            );
            let has_run = exchange.parts.iter().all(|part| part.response.is_some());
            if is_query && first.waiter.request == from.waiter.request {
                return exchange.add(from, request, led);
            }
            if is_query
                && has_run
                && from.waiter.part == first.waiter.part
                && first.request == *request
            {
                exchange.parts.clear();
                return exchange.add(from, request, led);
            }
        }
    }

    pub(super) fn responded(&mut self, waiter: Waiter, response: &Response) {
        let exchanges = self.in_flight.values_mut().flatten();
        let mut parts = exchanges.flat_map(|exchange| &mut exchange.parts);
        if let Some(part) = parts.find(|part| part.waiter == waiter) {
            part.response = Some(response.clone());
        }
    }

    /// Checks the responses among the effects of a step.
    pub(super) fn check(&mut self, effects: &[Effect]) -> Result<(), String> {
        for effect in effects {
            if let Effect::Close { conn, .. } = effect {
                self.in_flight.remove(conn);
            }
            let Effect::Send { conn, parts } = effect else {
                continue;
            };
            let Some(queue) = self.in_flight.get_mut(conn) else {
                continue;
            };
            let frame = parts.to_bytes().slice(LENGTH..);
            let id = response_correlation_id(&frame).ok();
            let exchange = queue.pop_front_if(|first| Some(first.header.correlation_id) == id);
            if queue.is_empty() {
                self.in_flight.remove(conn);
            }
            if let Some(exchange) = exchange.filter(|exchange| !exchange.parts.is_empty()) {
                let RequestHeader { api, version, .. } = exchange.header;
                let result = exchange.check(frame);
                result.map_err(|why| format!("{} v{version}: {why}", api.name()))?;
            }
        }
        Ok(())
    }
}

impl Exchange {
    fn may_have(&self, from: &RequestContext, part: &Request) -> bool {
        (self.header.api, self.header.version) == (classify(part).0, from.version)
            && self.header.client_id.as_ref() == Some(&from.client_id)
    }

    fn add(&mut self, from: &RequestContext, request: &Request, led: usize) {
        self.led = led;
        self.parts.push(Part {
            waiter: from.waiter,
            request: request.clone(),
            response: None,
        });
    }

    fn check(&self, frame: Bytes) -> Result<(), String> {
        if self.parts.iter().any(|part| part.response.is_none()) {
            return Err("the node responded before the coordinator".to_owned());
        }
        match self.header.api {
            ApiKey::OffsetFetch if self.header.version < 8 => self.single_offset_fetch(frame),
            ApiKey::OffsetFetch => self.batched_offset_fetch(frame),
            ApiKey::TxnOffsetCommit => self.transactional_commit(frame),
            ApiKey::ListGroups => self.list_groups(frame),
            _ => self.delete_groups(frame),
        }
    }

    fn decode<R: wire::Request>(&self, frame: Bytes) -> Result<(R, R::Response), String> {
        let version = self.header.version;
        let request = R::decode(&mut self.body.clone(), version);
        let decoded = request.and_then(|body| Ok((body, decode_response::<R>(frame, version)?.1)));
        decoded.map_err(|error| error.to_string())
    }

    fn expect_parts(&self, expected: impl Iterator<Item = Request>) -> Result<(), String> {
        let found = self.parts.iter().map(|part| part.request.clone());
        same_items("the coordinator's input", expected, found)
    }

    fn responses(&self) -> impl Iterator<Item = &Response> {
        self.parts.iter().filter_map(|part| part.response.as_ref())
    }

    fn single_offset_fetch(&self, frame: Bytes) -> Result<(), String> {
        let (sent, merged) = self.decode::<OffsetFetchRequest>(frame)?;
        let topics = sent.topics.as_ref().map(|topics| {
            let topics = topics.iter().cloned();
            let topics = topics.map(
                |topic| wire::offset_fetch_request::OffsetFetchRequestTopics {
                    name: topic.name,
                    partition_indexes: topic.partition_indexes,
                    ..Default::default()
                },
            );
            topics.collect()
        });
        let group = wire::offset_fetch_request::OffsetFetchRequestGroup {
            group_id: sent.group_id,
            topics,
            ..Default::default()
        };
        let require_stable = sent.require_stable;
        self.expect_parts(std::iter::once(Request::OffsetFetch {
            group,
            require_stable,
        }))?;
        let Some(Response::OffsetFetch(group)) = self.responses().next() else {
            return Ok(());
        };
        let version = self.header.version;
        let mut found = Vec::new();
        for topic in &merged.topics {
            found.extend(topic.partitions.iter().map(|p| {
                let offset = (
                    p.committed_offset,
                    p.committed_leader_epoch,
                    p.metadata.clone(),
                );
                (&topic.name, p.partition_index, offset, p.error_code)
            }));
        }
        let mut expected = Vec::new();
        for topic in &group.topics {
            expected.extend(topic.partitions.iter().map(|p| {
                let epoch = if version < 5 {
                    -1
                } else {
                    p.committed_leader_epoch
                };
                let offset = (p.committed_offset, epoch, p.metadata.clone());
                (&topic.name, p.partition_index, offset, p.error_code)
            }));
        }
        if version >= 2 {
            same("the error", group.error_code, merged.error_code)?;
        } else if group.error_code != ErrorCode::NONE {
            // Version 1 has no error of the group, so each partition carries it.
            for topic in sent.topics.iter().flatten() {
                let indexes = topic.partition_indexes.iter();
                let none = || (-1, -1, Some(Str::EMPTY));
                expected
                    .extend(indexes.map(|index| (&topic.name, *index, none(), group.error_code)));
            }
        }
        same("the result", expected, found)
    }

    fn batched_offset_fetch(&self, frame: Bytes) -> Result<(), String> {
        let (sent, merged) = self.decode::<OffsetFetchRequest>(frame)?;
        let (mut seen, require_stable) = (BTreeSet::new(), sent.require_stable);
        let groups = sent.groups.into_iter();
        let groups = groups.filter(|group| seen.insert(group.group_id.clone()));
        self.expect_parts(groups.map(|group| Request::OffsetFetch {
            group,
            require_stable,
        }))?;
        let groups = self.responses().filter_map(|response| {
            let Response::OffsetFetch(mut group) = response.clone() else {
                return None;
            };
            for topic in group
                .topics
                .iter_mut()
                .filter(|_| self.header.version >= 10)
            {
                topic.name = Str::EMPTY;
            }
            Some(group)
        });
        same_items("the result", groups, merged.groups.into_iter())
    }

    fn transactional_commit(&self, frame: Bytes) -> Result<(), String> {
        let (sent, merged) = self.decode::<TxnOffsetCommitRequest>(frame)?;
        let mut commit = wire::OffsetCommitRequest {
            group_id: sent.group_id,
            generation_id_or_member_epoch: sent.generation_id_or_member_epoch,
            member_id: sent.member_id,
            group_instance_id: sent.group_instance_id,
            ..Default::default()
        };
        for topic in sent.topics {
            let partitions = topic.partitions.into_iter();
            let partitions =
                partitions.map(
                    |p| wire::offset_commit_request::OffsetCommitRequestPartition {
                        partition_index: p.partition_index,
                        committed_offset: p.committed_offset,
                        committed_leader_epoch: p.committed_leader_epoch,
                        committed_metadata: p.committed_metadata,
                        ..Default::default()
                    },
                );
            commit
                .topics
                .push(wire::offset_commit_request::OffsetCommitRequestTopic {
                    name: topic.name,
                    topic_id: topic.topic_id,
                    partitions: partitions.collect(),
                    ..Default::default()
                });
        }
        let producer = (ProducerId(sent.producer_id), sent.producer_epoch);
        self.expect_parts(std::iter::once(Request::TxnOffsetCommit {
            commit,
            producer,
        }))?;
        let Some(Response::OffsetCommit(commit)) = self.responses().next() else {
            return Ok(());
        };
        let version = self.header.version;
        let expected = commit.topics.iter().flat_map(|topic| &topic.partitions);
        let expected = expected.map(|p| match p.error_code {
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS if version < 2 => {
                (p.partition_index, ErrorCode::COORDINATOR_NOT_AVAILABLE)
            }
            ErrorCode::GROUP_ID_NOT_FOUND | ErrorCode::STALE_MEMBER_EPOCH if version < 6 => {
                (p.partition_index, ErrorCode::ILLEGAL_GENERATION)
            }
            error => (p.partition_index, error),
        });
        let found = merged.topics.iter().flat_map(|topic| &topic.partitions);
        same_items(
            "the result",
            expected,
            found.map(|p| (p.partition_index, p.error_code)),
        )
    }

    fn list_groups(&self, frame: Bytes) -> Result<(), String> {
        let (sent, merged) = self.decode::<ListGroupsRequest>(frame)?;
        let (states, types) = (sent.states_filter, sent.types_filter);
        self.expect_parts(std::iter::repeat_n(
            Request::ListGroups { states, types },
            self.led,
        ))?;
        let (mut names, mut error) = (Vec::new(), ErrorCode::NONE);
        for response in self.responses() {
            match response {
                Response::ListGroups(Ok(groups)) => {
                    names.extend(groups.iter().map(|group| &group.group_id))
                }
                Response::ListGroups(Err(code)) if *code != ErrorCode::NOT_COORDINATOR => {
                    error = *code
                }
                _ => {}
            }
        }
        let found = merged.groups.iter().map(|group| &group.group_id);
        same(
            "the result",
            (error, names),
            (merged.error_code, found.collect()),
        )
    }

    fn delete_groups(&self, frame: Bytes) -> Result<(), String> {
        let (sent, merged) = self.decode::<DeleteGroupsRequest>(frame)?;
        let mut seen = BTreeSet::new();
        let names = sent.groups_names.into_iter();
        self.expect_parts(
            names
                .filter(|name| seen.insert(name.clone()))
                .map(Request::DeleteGroup),
        )?;
        let found = merged.results.into_iter().map(Response::DeleteGroup);
        same_items("the result", self.responses().cloned(), found)
    }
}

fn same<T: PartialEq + Debug>(what: &str, expected: T, found: T) -> Result<(), String> {
    match expected == found {
        true => Ok(()),
        false => Err(format!(
            "in {what}, {}",
            first_difference(&expected, &found)
        )),
    }
}

fn same_items<T: PartialEq + Debug>(
    what: &str,
    expected: impl Iterator<Item = T>,
    found: impl Iterator<Item = T>,
) -> Result<(), String> {
    same(what, Vec::from_iter(expected), Vec::from_iter(found))
}
