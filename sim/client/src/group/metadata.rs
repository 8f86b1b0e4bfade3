//! How a member reacts to the metadata of its topics, and to a new coordinator.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_sim_base::names::topic_number;
use trialog_wire::wire::{ApiKey, ErrorCode, FindCoordinatorRequest, MetadataRequest};

use super::{Cx, GroupConsumer, MILLISECOND, Phase, RequestKind, SentRequest, Session};
use crate::lookup::{self, Coordinator};

impl GroupConsumer {
    pub(super) fn request_metadata(&mut self, cx: &mut Cx<'_>) -> bool {
        let body = lookup::metadata_of(&self.session, self.settings.topics.iter().copied());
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
        let body = Coordinator::Group(self.group_id()).request(version.unwrap_or(0));
        self.request(cx, &body, RequestKind::Coordinator)
    }

    pub(super) fn on_coordinator(&mut self, cx: &mut Cx<'_>, version: i16, frame: Bytes) {
        let response = Session::<SentRequest>::decode::<FindCoordinatorRequest>(cx, version, frame);
        let Some(response) = response else { return };
        let node = lookup::coordinator_node(&response);
        self.coordinator = node.unwrap_or(-1);
        self.has_coordinator = node.is_ok();
        self.has_loaded = false;
        if let Err(error) = node {
            self.on_error(cx, error);
        }
    }
}
