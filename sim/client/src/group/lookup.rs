//! A member's Metadata and FindCoordinator requests.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_core::wire::metadata_request::MetadataRequestTopic;
use trialog_core::wire::{ApiKey, ErrorCode, FindCoordinatorRequest, MetadataRequest};
use trialog_sim_base::names::{topic_name, topic_number};

use super::{Cx, GroupConsumer, MILLISECOND, Phase, RequestKind, SentRequest, Session};

impl GroupConsumer {
    pub(super) fn request_metadata(&mut self, cx: &mut Cx<'_>) -> bool {
        let topics = self.settings.topics.iter();
        let topics = topics.map(|topic| MetadataRequestTopic {
            name: Some(topic_name(*topic).into()),
            ..Default::default()
        });
        let version = self.session.version(ApiKey::Metadata);
        let body = MetadataRequest {
            topics: Some(topics.collect()),
            allow_auto_topic_creation: version.is_some_and(|version| version < 4),
            ..Default::default()
        };
        self.next_metadata_at = cx.now + self.settings.metadata_age;
        self.request(cx, &body, RequestKind::Metadata)
    }

    pub(super) fn on_metadata(&mut self, cx: &mut Cx<'_>, version: i16, frame: Bytes) {
        let response = Session::<SentRequest>::decode::<MetadataRequest>(cx, version, frame);
        let mut topics = BTreeMap::new();
        for topic in response.map(|response| response.topics).unwrap_or_default() {
            let number = topic.name.as_deref().and_then(topic_number);
            let partitions = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
            if let Some(number) = number.filter(|_| topic.error_code == ErrorCode::NONE) {
                self.leaders.learn(number, &topic);
                topics.insert(number, (topic.topic_id, partitions));
            }
        }
        if topics.len() < self.settings.topics.len() {
            self.next_metadata_at = cx.now + 500 * MILLISECOND;
        }
        self.topics = topics;
        // Only the leader assigns partitions, so it starts a rebalance when the metadata changes.
        let changed = self.topics != self.assigned_topics;
        if changed && self.is_leader && self.phase == Phase::Stable {
            self.rejoin();
        }
    }

    pub(super) fn find_coordinator(&mut self, cx: &mut Cx<'_>) -> bool {
        let version = self.session.version(ApiKey::FindCoordinator);
        let mut body = FindCoordinatorRequest::default();
        match version.is_some_and(|version| version >= 4) {
            true => body.coordinator_keys.push(self.group_id()),
            false => body.key = self.group_id(),
        }
        self.request(cx, &body, RequestKind::Coordinator)
    }

    pub(super) fn on_coordinator(&mut self, cx: &mut Cx<'_>, version: i16, frame: Bytes) {
        let response = Session::<SentRequest>::decode::<FindCoordinatorRequest>(cx, version, frame);
        let Some(response) = response else { return };
        let (error, node) = match response.coordinators.first() {
            Some(first) if version >= 4 => (first.error_code, first.node_id),
            Some(_) | None => (response.error_code, response.node_id),
        };
        self.coordinator = node;
        self.has_coordinator = error == ErrorCode::NONE;
        self.has_loaded = false;
        if !self.has_coordinator {
            self.on_error(cx, error);
        }
    }
}
