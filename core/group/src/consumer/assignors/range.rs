//! The range assignor.

use super::{Group, Target};

pub(super) fn assign(group: &Group) -> Vec<Target> {
    // Static members come first and in the order of their instance ids, so that a restart, which gives them new member ids, moves nothing.
    let mut order: Vec<usize> = (0..group.subscribers.len()).collect();
    order.sort_by_key(|index| {
        let subscriber = &group.subscribers[*index];
        let id = subscriber.instance.unwrap_or(subscriber.id);
        (subscriber.instance.is_none(), id)
    });
    let mut rank = vec![0; order.len()];
    for (nth, index) in order.iter().enumerate() {
        rank[*index] = nth;
    }

    let mut targets = vec![Target::new(); order.len()];
    for (topic, mut subscribers) in group.grouped() {
        subscribers.sort_unstable_by_key(|index| rank[*index]);
        let partitions = group.partitions.get(&topic).copied().unwrap_or(0);
        let members = i32::try_from(subscribers.len()).unwrap_or(i32::MAX);
        let (quota, mut extra) = (partitions / members, partitions % members);
        let mut start = 0;
        for index in subscribers {
            let end = start + quota + i32::from(extra > 0);
            extra -= i32::from(extra > 0);
            targets[index].extend((start..end).map(|partition| (topic, partition)));
            start = end;
        }
    }
    targets
}
