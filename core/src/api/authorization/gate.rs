//! Checks the operations of one request, and collects what was denied.

use std::sync::Arc;

use trialog_base::acl::{Access, AclCache, CLUSTER_NAME, Operation, ResourceType};
use trialog_base::config::Config;
use trialog_base::event::{Denial, Event};
use trialog_base::io::{CloseWhy, Cx};
use trialog_metadata::{Image, Topics};
use trialog_wire::ids::Uuid;
use trialog_wire::{ErrorCode, Str};

use super::denied::{Denied, Entries, Order};
use crate::api::connection::Response;
use crate::api::context::RequestContext;

/// The most entries in the errors of one request. An entry takes far more memory than the bytes that name it.
pub const ENTRIES_MAX: usize = 200_000;
const ENTRY_BYTES: u64 = 256;

/// The checks of one request. A failed check is logged; one that is made directly on `access` is not.
pub struct Gate<'a> {
    pub access: Access<'a>,
    pub(super) ctx: &'a RequestContext,
    pub(super) config: &'a Config,
    /// The topics as the handler will see them.
    pub(super) topics: &'a Topics,
    cache: Option<&'a mut AclCache>,
    first_denial: Option<(Operation, ResourceType, Str)>,
    removed: Option<Denied>,
    entries: usize,
}

/// The errors of a request exceed the limit.
pub struct TooManyErrors;

impl TooManyErrors {
    /// Closes the request's connection.
    pub fn response(self) -> Response {
        let why = format!("the request exceeds the limit of {ENTRIES_MAX} denied entries");
        Response::Close(CloseWhy::Malformed(why))
    }
}

impl<'a> Gate<'a> {
    /// For a request on a broker listener, which is served only after the ACLs are loaded.
    pub fn new(ctx: &'a RequestContext, config: &'a Config, image: &'a Image) -> Gate<'a> {
        let access = ctx.client.access(config, Some(&image.acls));
        Gate::with_access(access, ctx, config, &image.topics)
    }

    pub fn with_access(
        access: Access<'a>,
        ctx: &'a RequestContext,
        config: &'a Config,
        topics: &'a Topics,
    ) -> Gate<'a> {
        Gate {
            access,
            ctx,
            config,
            topics,
            cache: None,
            first_denial: None,
            removed: None,
            entries: 0,
        }
    }

    /// Makes the checks use `cache`.
    pub fn with_cache(self, cache: &'a mut AclCache) -> Gate<'a> {
        Gate {
            cache: Some(cache),
            ..self
        }
    }

    /// Requires `operation` on a resource.
    pub fn require(
        &mut self,
        operation: Operation,
        kind: ResourceType,
        name: &Str,
    ) -> Result<(), ErrorCode> {
        let is_allowed = match &mut self.cache {
            Some(cache) => self.access.allows_cached(cache, operation, kind, name),
            None => self.access.allows(operation, kind, name),
        };
        if is_allowed {
            return Ok(());
        }
        self.first_denial
            .get_or_insert_with(|| (operation, kind, name.clone()));
        Err(kind.error())
    }

    pub fn cluster(&mut self, operation: Operation) -> Result<(), ErrorCode> {
        self.require(operation, ResourceType::Cluster, &CLUSTER_NAME.into())
    }

    pub fn topic(&mut self, operation: Operation, name: &Str) -> Result<(), ErrorCode> {
        self.require(operation, ResourceType::Topic, name)
    }

    pub(super) fn group(&mut self, operation: Operation, id: &Str) -> Result<(), ErrorCode> {
        self.require(operation, ResourceType::Group, id)
    }

    pub(super) fn transactional_id(
        &mut self,
        operation: Operation,
        id: &Str,
    ) -> Result<(), ErrorCode> {
        self.require(operation, ResourceType::TransactionalId, id)
    }

    /// For an API that names topics by id from version `ids_since` on. An unknown id fails here, because its topic may appear before
    /// the handler looks it up.
    pub(super) fn topic_or_id(
        &mut self,
        operation: Operation,
        name: &Str,
        id: Uuid,
        ids_since: i16,
    ) -> Result<(), ErrorCode> {
        if self.ctx.version < ids_since {
            return self.topic(operation, name);
        }
        let topic = self.topics.by_id(id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
        self.topic(operation, &topic.name)
    }

    /// Builds a list of errors, within the limit for the request.
    pub(super) fn list<T, E>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        mut error: impl FnMut(&mut Self, T) -> E,
    ) -> Vec<E> {
        items
            .into_iter()
            .map_while(|item| self.count_entry().then(|| error(self, item)))
            .collect()
    }

    /// Removes the items for which `deny` returns an error entry. The entries join the response in the given order.
    pub(super) fn remove<T, E>(
        &mut self,
        items: &mut Vec<T>,
        order: Order,
        mut deny: impl FnMut(&mut Self, &T) -> Option<E>,
    ) where
        Vec<E>: Into<Entries>,
    {
        let (mut entries, mut positions, mut position) = (Vec::new(), Vec::new(), 0..);
        items.retain(|item| {
            let (position, entry) = (position.next(), deny(self, item));
            let is_allowed = entry.is_none();
            if !is_allowed && self.count_entry() {
                positions.extend(position);
                entries.extend(entry);
            }
            is_allowed
        });
        if !entries.is_empty() {
            let earlier = self
                .removed
                .replace(Denied::new(entries.into(), order, positions));
            assert!(earlier.is_none(), "a response has one list of errors");
        }
    }

    fn count_entry(&mut self) -> bool {
        self.entries += 1;
        self.entries <= ENTRIES_MAX
    }

    /// Emits the event for the first failed check, if any.
    pub fn report(&self, cx: &mut Cx) {
        if let Some((operation, kind, name)) = &self.first_denial {
            report(cx, self.ctx, *operation, *kind, name);
        }
    }

    /// Emits the event for a topic that a handler has denied.
    pub fn report_topic(cx: &mut Cx, ctx: &RequestContext, operation: Operation, name: &Str) {
        report(cx, ctx, operation, ResourceType::Topic, name);
    }

    /// An upper estimate of the memory of the errors, without their texts, which share the request's frame.
    pub fn error_bytes(&self) -> u64 {
        self.entries as u64 * ENTRY_BYTES
    }

    /// The errors of the removed parts.
    pub fn into_denied(self) -> Result<Option<Arc<Denied>>, TooManyErrors> {
        match self.entries <= ENTRIES_MAX {
            true => Ok(self.removed.map(Arc::new)),
            false => Err(TooManyErrors),
        }
    }
}

fn report(
    cx: &mut Cx,
    ctx: &RequestContext,
    operation: Operation,
    resource_type: ResourceType,
    resource: &Str,
) {
    cx.out.event(Event::Denied(Box::new(Denial {
        user: ctx.client.principal.0.clone(),
        address: ctx.client.address.clone(),
        api: ctx.api,
        operation,
        resource_type,
        resource: resource.clone(),
    })));
}
