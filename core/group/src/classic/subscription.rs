//! The subscribed topics of a classic group. The coordinator can decode them only if the protocol type is `consumer`.

use std::collections::BTreeSet;

use bytes::Bytes;
use trialog_wire::{ApiKey, ConsumerProtocolSubscription, Message, Reader, Str};

use super::ClassicGroup;

/// The protocol type of consumers.
const CONSUMER: &str = "consumer";

impl ClassicGroup {
    /// Whether the protocol type is `consumer`.
    #[must_use]
    pub fn has_consumers(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER)
    }

    /// Whether a member is subscribed to `topic`. As in Kafka's `isSubscribedToTopic`, consumers whose subscriptions cannot be decoded count as
    /// subscribed to every topic.
    #[must_use]
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        match &self.topics {
            Some(topics) => topics.contains(topic),
            None => self.has_consumers(),
        }
    }

    /// The topics that its members are known to be subscribed to.
    pub(crate) fn known_topics(&self) -> impl Iterator<Item = &Str> {
        self.topics.iter().flatten()
    }

    /// The union of the members' subscriptions; `None` if the members are not consumers, or a subscription cannot be decoded.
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

/// The topics of a subscription. It is decoded as version 0, which is a prefix of every later version.
fn topics_of(metadata: Bytes) -> Option<Vec<Str>> {
    let mut reader = Reader::new(metadata);
    // A subscription has the same limits in both group protocols.
    reader.limit_entries(ApiKey::ConsumerGroupHeartbeat);
    reader.int16("the version of a subscription").ok()?;
    let subscription = ConsumerProtocolSubscription::decode(&mut reader, 0).ok()?;
    Some(subscription.topics)
}
