//! Selects the events of a group when the violation concerns one of its members.

use super::Selection;
use crate::event::{Event, Kind, Rank};

impl Selection<'_> {
    pub(super) fn group_of_client(&mut self) {
        let (focus, events) = (self.focus, self.events);
        let is_from_client = |event: &Event| event.client.is_some() && event.client == focus.client;
        let mut requests = events.iter().rev().filter(|event| is_from_client(event));
        let Some(group) = requests.find_map(|event| event.group.as_ref()) else {
            return;
        };
        let in_group = |event: &Event| event.group.as_ref() == Some(group);
        self.last(5, &|event| in_group(event) && event.rank() == Rank::Change);
        self.last(3, &|event| {
            in_group(event) && matches!(event.kind, Kind::Offsets { .. })
        });
        self.last(6, &|event| {
            in_group(event) && is_from_client(event) && event.rank() > Rank::Idle
        });
        self.last_decisions(4, &|event, _| in_group(event));
    }
}
