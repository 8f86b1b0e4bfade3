//! Selects the deliveries and acknowledgements of the record that a violation of a share group names.

use trialog_sim_base::Violation;

use super::Selection;
use crate::clues::numbers_after;

impl Selection<'_> {
    pub(super) fn deliveries(&mut self, violation: &Violation) {
        let (focus, offsets) = (self.focus, numbers_after(&violation.message, "offset"));
        self.last(12, &|event| {
            let range = event
                .message()
                .filter(|message| message.api.starts_with("Share"))
                .and_then(|message| message.body.offsets);
            range.is_some_and(|[first, last]| {
                offsets.iter().any(|offset| (first..=last).contains(offset))
            }) && event.group == focus.group
                && event.concerns(&focus.partition)
        });
    }
}
