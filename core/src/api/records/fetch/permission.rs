//! Authorizes the partitions of a fetch. This happens on every read, because a session or a long poll may outlive a permission.

use trialog_base::acl::{AclCache, Operation};
use trialog_base::config::Config;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_metadata::Image;
use trialog_partition::fetch::TopicRef;
use trialog_wire::{ErrorCode, Str};

use super::reader::Reader;
use crate::api::authorization::Gate;
use crate::api::context::RequestContext;
use crate::instrumentation::Mutant;

pub(super) struct ReadPermission<'a> {
    gate: Gate<'a>,
    image: &'a Image,
    /// The result for all partitions, if it does not depend on the topic.
    overall: Option<bool>,
    /// The previous topic and its result. The partitions of a topic are usually adjacent.
    last: Option<(TopicRef, bool)>,
}

impl<'a> ReadPermission<'a> {
    pub fn new(
        cx: &mut Cx,
        ctx: &'a RequestContext,
        config: &'a Config,
        image: &'a Image,
        cache: &'a mut AclCache,
        reader: Reader,
    ) -> ReadPermission<'a> {
        let mut gate = Gate::new(ctx, config, image).with_cache(cache);
        // A follower reads uncommitted records and moves the high watermark, so Read is not enough.
        let is_overall = gate.access.is_unrestricted() || reader.is_follower();
        mutate!(cx.mutants, Mutant::FollowWithoutClusterAction
            => let is_overall = gate.access.is_unrestricted());
        let overall = is_overall.then(|| gate.cluster(Operation::ClusterAction).is_ok());
        ReadPermission {
            gate,
            image,
            overall,
            last: None,
        }
    }

    /// `former_name` returns the name under which the session knows the id of a deleted topic. An id without any name passes, and its
    /// lookup then fails.
    pub fn check<'n>(
        &mut self,
        topic: &TopicRef,
        former_name: impl FnOnce() -> Option<&'n Str>,
    ) -> Result<(), ErrorCode> {
        let is_allowed = match (self.overall, &self.last) {
            (Some(is_allowed), _) => is_allowed,
            (None, Some((last, is_allowed))) if last == topic => *is_allowed,
            (None, _) => {
                let name = match topic {
                    TopicRef::Name(name) => Some(name),
                    TopicRef::Id(id) => match self.image.topics.by_id(*id) {
                        Some(topic) => Some(&topic.name),
                        None => former_name(),
                    },
                };
                let is_allowed =
                    name.is_none_or(|name| self.gate.topic(Operation::Read, name).is_ok());
                self.last = Some((topic.clone(), is_allowed));
                is_allowed
            }
        };
        is_allowed
            .then_some(())
            .ok_or(ErrorCode::TOPIC_AUTHORIZATION_FAILED)
    }

    /// True if `error` counts towards the limit on denied entries. As in other APIs, so does an unknown id, whose topic cannot be checked.
    pub fn is_denial(&self, error: ErrorCode) -> bool {
        error == ErrorCode::TOPIC_AUTHORIZATION_FAILED
            || (error == ErrorCode::UNKNOWN_TOPIC_ID && self.overall.is_none())
    }

    /// Logs the first denial, if any.
    pub fn report(self, cx: &mut Cx) {
        self.gate.report(cx);
    }
}
