//! What the members of a classic group read. Only those that speak the consumer protocol say it in a way that the coordinator knows.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::ClassicGroup;
use crate::wire::{ApiKey, ConsumerProtocolSubscription, Message, Reader, Str};

/// The protocol type of consumers.
const CONSUMER: &str = "consumer";

impl ClassicGroup {
    /// Do its members speak the consumer protocol?
    #[must_use]
    pub fn has_consumers(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER)
    }

    /// Does a member of the group read `topic`? As Kafka's `isSubscribedToTopic`: consumers whose subscriptions cannot be read may read
    /// anything.
    #[must_use]
    pub fn reads(&self, topic: &str) -> bool {
        match &self.topics {
            Some(topics) => topics.contains(topic),
            None => self.has_consumers(),
        }
    }

    /// What the members read together; `None` if one of them does not tell.
    pub(super) fn subscribed_topics(&self) -> Option<BTreeSet<Str>> {
        if !self.has_consumers() {
            return None;
        }
        let mut all = BTreeSet::new();
        for member in self.members.values() {
            for topic in topics_of(member.metadata(self.protocol.as_ref()))? {
                if !all.contains(&topic) {
                    all.insert(topic.detached());
                }
            }
        }
        Some(all)
    }
}

/// The topics of a subscription. Every version of it begins as version 0 does.
fn topics_of(metadata: Bytes) -> Option<Vec<Str>> {
    let mut reader = Reader::new(metadata);
    // A subscription has the same limits in both group protocols.
    reader.limit_entries(ApiKey::ConsumerGroupHeartbeat);
    reader.int16("the version of a subscription").ok()?;
    let subscription = ConsumerProtocolSubscription::decode(&mut reader, 0).ok()?;
    Some(subscription.topics)
}
