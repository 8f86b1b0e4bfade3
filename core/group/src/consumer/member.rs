//! A member of a consumer group. Its two parts, the subscription and the current assignment, are one record each.

use std::sync::Arc;

use trialog_wire::Str;
use trialog_wire::consumer_group_member_metadata_value::ClassicMemberMetadata;

use super::TopicPartition;
use crate::epochs::{self, EpochMember};

pub(super) type CurrentAssignment = epochs::CurrentAssignment<TopicPartition>;

/// An immutable list of topic names.
pub(super) type TopicList = Arc<[Str]>;

/// One member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Member {
    pub(super) subscription: Subscription,
    pub(super) current: CurrentAssignment,
}

/// The subscription and other metadata that a member reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Subscription {
    /// `group.instance.id` of a static member.
    pub(super) instance: Option<Str>,
    pub(super) rack: Option<Str>,
    pub(super) client_id: Str,
    pub(super) client_host: Str,
    /// The topic names, sorted and distinct. Members with equal lists share one allocation.
    pub(super) topics: TopicList,
    /// The subscribed regular expression; empty if there is none.
    pub(super) regex: Str,
    /// -1 until the member has sent one.
    pub(super) rebalance_timeout_ms: i32,
    /// The server-side assignor that the member prefers.
    pub(super) assignor: Option<Str>,
    /// Set only for a member that uses the classic protocol.
    pub(super) classic: Option<ClassicMemberMetadata>,
}

impl Default for Subscription {
    fn default() -> Subscription {
        Subscription {
            instance: None,
            rack: None,
            client_id: Str::EMPTY,
            client_host: Str::EMPTY,
            topics: Arc::default(),
            regex: Str::EMPTY,
            rebalance_timeout_ms: -1,
            assignor: None,
            classic: None,
        }
    }
}

impl EpochMember for Member {
    type Unit = TopicPartition;

    fn current(&self) -> &CurrentAssignment {
        &self.current
    }

    fn instance(&self) -> Option<&Str> {
        self.subscription.instance.as_ref()
    }

    fn is_classic(&self) -> bool {
        self.subscription.classic.is_some()
    }
}
