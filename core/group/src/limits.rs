//! Decides whether a request may create a group. Existing groups, and the replay of records, are never limited.

use trialog_base::config::Config;
use trialog_base::config::limits::Limit;
use trialog_base::mutate;
use trialog_machine::{GrowthKind, Usage};
use trialog_metadata::{Image, OFFSETS_TOPIC};
use trialog_wire::Str;

use super::{CoordinatorContext, Groups, Request, RequestContext};
use crate::instrumentation::Mutant;

impl Groups {
    /// This partition's usage of its part of each limit.
    pub fn usage(&self, config: &Config, image: &Image) -> [(Limit, Usage); 2] {
        [
            (Limit::Groups, self.groups.weight() + self.share.weight()),
            (
                Limit::CommittedOffsets,
                self.offsets.committed_count() + self.share.partition_count(),
            ),
        ]
        .map(|(limit, used)| {
            (
                limit,
                Usage::of_partition(config, image, OFFSETS_TOPIC, limit, used),
            )
        })
    }

    /// Whether the request would create a group for which a limit has no space.
    pub(super) fn exceeds_limits(
        &self,
        config: &Config,
        image: &Image,
        client: &RequestContext,
        request: &Request,
    ) -> bool {
        request.group_id().is_some_and(|id| {
            let usages = self.usage(config, image);
            usages.iter().any(|(_, usage)| !usage.fits(id))
                && self.growth_of(image, client, id, request).kind == GrowthKind::NewId
        })
    }

    /// Succeeds if the group exists or may be created. Otherwise the caller must reject the request.
    pub(super) fn check_limits(&self, ctx: &mut CoordinatorContext, id: &Str) -> Result<(), Limit> {
        if self.groups.contains_key(id) {
            return Ok(());
        }
        let result = ctx.admit_id(id, &self.usage(ctx.config, ctx.image));
        mutate!(ctx.mutants, Mutant::ExceedGroupLimit if result.is_err() => return Ok(()));
        result
    }
}
