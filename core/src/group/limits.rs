//! Decides whether a request may create a group. Existing groups, and the replay of records, are never limited.

use super::{Groups, Turn};
use crate::config::Config;
use crate::config::limits::Limit;
use crate::coordinator::Usage;
use crate::event::Event;
use crate::metadata::{Image, OFFSETS_TOPIC};
use crate::mutant::Mutant;
use crate::wire::Str;

impl Groups {
    /// How much of its share of each limit this partition uses.
    pub(crate) fn usage(&self, config: &Config, image: &Image) -> [(Limit, Usage); 2] {
        [
            (Limit::Groups, self.groups.weight()),
            (Limit::CommittedOffsets, self.offsets.committed_count()),
        ]
        .map(|(limit, used)| {
            (
                limit,
                Usage::of_partition(config, image, OFFSETS_TOPIC, limit, used),
            )
        })
    }

    /// Succeeds if the group exists or may be created. Otherwise it reports the limit, and the caller must reject the request.
    pub(super) fn check_limits(&self, turn: &mut Turn, id: &Str) -> Result<(), Limit> {
        if self.groups.contains_key(id) {
            return Ok(());
        }
        let mut usage = self.usage(turn.config, turn.image).into_iter();
        match usage.find(|(_, usage)| !usage.fits(id)) {
            Some((limit, _)) if !turn.mutants.has(Mutant::ExceedGroupLimit) => {
                turn.out.event(Event::LimitReached {
                    property: limit.property(),
                    resource: id.clone(),
                });
                Err(limit)
            }
            _ => Ok(()),
        }
    }
}
