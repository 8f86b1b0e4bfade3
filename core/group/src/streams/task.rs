//! Tasks and their roles, and their form in messages: one list for each role, grouped by subtopology.

use trialog_wire::Str;

use crate::epochs::{Unit, grouped};

/// A subtopology id, and a partition of that subtopology's input topics.
pub(super) type TaskId = (Str, i32);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    /// Processes the input.
    Active,
    /// Keeps a replica of the state.
    Standby,
    /// Never assigned here, but the protocol and the records have it.
    Warmup,
}

/// In the order of the lists in messages.
pub(super) const ROLES: [Role; 3] = [Role::Active, Role::Standby, Role::Warmup];

/// A task in one role.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Task {
    pub(super) id: TaskId,
    pub(super) role: Role,
}

impl Role {
    pub(super) fn of(self, id: TaskId) -> Task {
        Task { id, role: self }
    }
}

impl Unit for Task {
    const HAS_EPOCH_PER_REVOCATION: bool = true;

    fn other_roles(&self) -> impl Iterator<Item = Task> {
        let others = ROLES.into_iter().filter(|role| *role != self.role);
        others.map(|role| role.of(self.id.clone()))
    }

    fn is_exclusive(&self) -> bool {
        self.role == Role::Active
    }
}

/// The lists of the sorted `tasks`. `entry` builds an entry from a subtopology id and its partitions.
pub(super) fn to_lists<'a, T>(
    tasks: impl Iterator<Item = &'a Task> + Clone,
    entry: impl Fn(Str, Vec<i32>) -> T,
) -> [Vec<T>; 3] {
    ROLES.map(|role| {
        let ids = tasks
            .clone()
            .filter(|task| task.role == role)
            .map(|task| task.id.clone());
        grouped(ids)
            .into_iter()
            .map(|(subtopology, partitions)| entry(subtopology, partitions))
            .collect()
    })
}

/// The inverse of [`to_lists`].
pub(super) fn from_lists<T>(lists: [&[T]; 3], fields: impl Fn(&T) -> (&Str, &[i32])) -> Vec<Task> {
    let mut tasks = Vec::new();
    for (role, list) in ROLES.into_iter().zip(lists) {
        for (subtopology, partitions) in list.iter().map(&fields) {
            tasks.extend(
                partitions
                    .iter()
                    .map(|partition| role.of((subtopology.clone(), *partition))),
            );
        }
    }
    tasks.sort_unstable();
    tasks
}
