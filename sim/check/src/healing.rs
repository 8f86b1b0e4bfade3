//! The changes that self-healing makes to topics without a request of an admin.

use std::borrow::Cow;

use trialog_extension::Owner;
use trialog_extension::balance::{Reason, Running};
use trialog_metadata::{Image, Resource};
use trialog_sim_machine::Machine;

/// Whether the controller may move a partition with one replica, which then has a follower and
/// changes its leader. A dead broker's only replica cannot move.
#[must_use]
pub fn moves_single_replicas(machines: &[Machine]) -> bool {
    let fills = |machine: &Machine| {
        machine
            .config()
            .balance_reasons()
            .contains(&Reason::NewBroker)
    };
    machines.len() > 1 && machines.iter().any(fills)
}

/// The image without the throttled replicas of the controller's running moves. An entry that
/// outlasts its move stays, and so differs from what the admins have set.
pub(crate) fn without_throttles(image: &Image) -> Cow<'_, Image> {
    let mut stripped = Cow::Borrowed(image);
    for Running { step, .. } in image.balance_state().running {
        let Some(topic) = image.topics.by_id(step.topic_id) else {
            continue;
        };
        let resource = Resource::topic(topic.name.clone());
        let Some(properties) = stripped.to_mut().configs.get_mut(&resource) else {
            continue;
        };
        let name = "follower.replication.throttled.replicas";
        let of_move = step
            .added()
            .map(|broker| Owner::Controller.entry(step.index, broker));
        if let Some(list) = properties.remove(name) {
            let entries = Vec::from_iter(
                list.split(',')
                    .filter(|entry| Some(*entry) != of_move.as_deref()),
            );
            if !entries.is_empty() {
                properties.insert(name.to_owned(), entries.join(","));
            }
        }
    }
    stripped
}
