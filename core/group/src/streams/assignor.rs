//! The sticky task assignor. It is pure, and its result does not change when it is assigned again.
//!
//! The members' numbers of active tasks differ by one at most, and as few as possible move. One that must move goes to a process that has its
//! state, if that has capacity. Standby tasks then level the total load, each in a process that does not have the task yet.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use trialog_wire::Str;

use super::Target;
use super::layout::Tasks;
use super::task::{Role, TaskId};

/// A member, as the assignor sees it.
pub(super) struct Candidate<'a> {
    pub process: &'a Str,
    pub previous: Option<&'a Target>,
    /// The changelog offsets of the state in its directory.
    pub offsets: &'a BTreeMap<TaskId, i64>,
}

/// The target assignment of each of `members`.
pub(super) fn assign(
    members: &[Candidate],
    subtopologies: &BTreeMap<Str, Tasks>,
    standby_replicas: usize,
) -> Vec<Target> {
    if members.is_empty() {
        return Vec::new();
    }
    let mut loads = Loads::new(members);
    let mut tasks = placements(members, subtopologies);
    assign_active(&mut loads, &mut tasks);
    let mut stateful = Vec::from_iter(tasks.values_mut().filter(|task| task.is_stateful));
    assign_standby(&mut loads, &mut stateful, standby_replicas);

    let mut targets = vec![Target::new(); members.len()];
    for (id, task) in tasks {
        let roles = std::iter::once(Role::Active).chain(std::iter::repeat(Role::Standby));
        for (member, role) in task.owners.into_iter().zip(roles) {
            targets[member].insert(role.of(id.clone()));
        }
    }
    targets
}

/// An index into the members.
type MemberIndex = usize;

/// Where one task was, and where it goes.
#[derive(Default)]
struct Placement {
    is_stateful: bool,
    previous_active: Option<MemberIndex>,
    previous_standbys: Vec<MemberIndex>,
    /// The members that report state of the task, the most advanced first.
    reporters: BTreeSet<(Reverse<i64>, MemberIndex)>,
    /// The new active member, and then the standbys.
    owners: Vec<MemberIndex>,
}

impl Placement {
    /// The members that have state of the task, in the order of preference.
    fn with_state(&self) -> Vec<MemberIndex> {
        let previous = self
            .previous_standbys
            .iter()
            .copied()
            .chain(self.previous_active);
        previous
            .chain(self.reporters.iter().map(|(_, member)| *member))
            .collect()
    }
}

fn placements(
    members: &[Candidate],
    subtopologies: &BTreeMap<Str, Tasks>,
) -> BTreeMap<TaskId, Placement> {
    let mut tasks = BTreeMap::new();
    for (id, &Tasks { count, is_stateful }) in subtopologies {
        let placement = || Placement {
            is_stateful,
            ..Placement::default()
        };
        tasks.extend((0..count).map(|partition| ((id.clone(), partition), placement())));
    }
    for (index, member) in members.iter().enumerate() {
        for previous in member.previous.into_iter().flatten() {
            match (tasks.get_mut(&previous.id), previous.role) {
                (Some(task), Role::Active) => task.previous_active = Some(index),
                (Some(task), Role::Standby | Role::Warmup) => task.previous_standbys.push(index),
                (None, _) => {}
            }
        }
        for (id, offset) in member.offsets {
            if let Some(task) = tasks.get_mut(id) {
                task.reporters.insert((Reverse(*offset), index));
            }
        }
    }
    tasks
}

fn assign_active(loads: &mut Loads, tasks: &mut BTreeMap<TaskId, Placement>) {
    let members = loads.counts.len();
    // Every member gets `quota` tasks, and `extra` members get one more.
    let (quota, mut extra) = (tasks.len() / members, tasks.len() % members);
    let mut offer = |loads: &mut Loads, task: &mut Placement, member: MemberIndex| {
        let count = loads.counts[member];
        if task.owners.is_empty() && (count < quota || count == quota && extra > 0) {
            extra -= usize::from(count == quota);
            loads.add(task, member);
        }
    };
    // By partition, so that a member that gives up tasks keeps some of each subtopology.
    let mut by_partition = Vec::from_iter(tasks.iter_mut());
    by_partition.sort_by_key(|((_, partition), _)| *partition);
    for (_, task) in by_partition {
        if let Some(member) = task.previous_active {
            offer(loads, task, member);
        }
    }
    for task in tasks.values_mut().filter(|task| task.owners.is_empty()) {
        for member in task.with_state() {
            offer(loads, task, member);
            // The threads of a process share its state directory.
            let sibling = loads.lightest_in_process_of(member);
            offer(loads, task, sibling);
        }
    }
    for task in tasks.values_mut().filter(|task| task.owners.is_empty()) {
        loads.add_to_lightest(task);
    }
}

fn assign_standby(loads: &mut Loads, tasks: &mut [&mut Placement], replicas: usize) {
    let owners = replicas.saturating_add(1).min(loads.threads.len());
    for task in tasks.iter_mut() {
        for member in task.with_state() {
            if task.owners.len() < owners && loads.is_apart(member, &task.owners) {
                loads.add(task, member);
            }
        }
    }
    for task in tasks.iter_mut() {
        for _ in task.owners.len()..owners {
            loads.add_to_lightest(task);
        }
    }
    // Each move lowers the sum of the squared loads, so this ends.
    let mut has_moved = true;
    while std::mem::take(&mut has_moved) {
        for task in tasks.iter_mut() {
            for _ in 1..owners {
                let from = task.owners.remove(1);
                loads.set(from, loads.counts[from] - 1);
                let lighter = loads
                    .lightest(&task.owners)
                    .filter(|to| loads.counts[*to] < loads.counts[from]);
                has_moved |= lighter.is_some();
                loads.add(task, lighter.unwrap_or(from));
            }
        }
    }
}

/// A member's task count, its position in its process, and its index. Among equal counts, the order alternates between processes.
type Load = (usize, usize, MemberIndex);

/// The number of tasks that each member has so far.
struct Loads {
    counts: Vec<usize>,
    /// Each member's index into `threads`, and its position in that process.
    positions: Vec<(usize, usize)>,
    /// The members of each process.
    threads: Vec<BTreeSet<Load>>,
    /// The first entry of each of `threads`.
    lightest: BTreeSet<Load>,
}

impl Loads {
    fn new(members: &[Candidate]) -> Loads {
        let (mut indexes, mut positions) = (BTreeMap::new(), Vec::new());
        let mut threads: Vec<BTreeSet<Load>> = Vec::new();
        for (index, member) in members.iter().enumerate() {
            let process = *indexes.entry(member.process).or_insert(threads.len());
            threads.resize_with(indexes.len(), BTreeSet::new);
            let position = threads[process].len();
            threads[process].insert((0, position, index));
            positions.push((process, position));
        }
        let lightest = threads
            .iter()
            .filter_map(BTreeSet::first)
            .copied()
            .collect();
        Loads {
            counts: vec![0; members.len()],
            positions,
            threads,
            lightest,
        }
    }

    /// Whether none of `owners` is in the process of `member`.
    fn is_apart(&self, member: MemberIndex, owners: &[MemberIndex]) -> bool {
        owners
            .iter()
            .all(|owner| self.positions[*owner].0 != self.positions[member].0)
    }

    /// The member with the fewest tasks outside the processes of `owners`.
    fn lightest(&self, owners: &[MemberIndex]) -> Option<MemberIndex> {
        let mut members = self.lightest.iter().map(|(.., member)| *member);
        members.find(|member| self.is_apart(*member, owners))
    }

    fn lightest_in_process_of(&self, member: MemberIndex) -> MemberIndex {
        let first = self.threads[self.positions[member].0].first();
        first.map_or(member, |(.., sibling)| *sibling)
    }

    fn add_to_lightest(&mut self, task: &mut Placement) {
        let member = self
            .lightest(&task.owners)
            .expect("a task has fewer owners than there are processes");
        self.add(task, member);
    }

    fn add(&mut self, task: &mut Placement, member: MemberIndex) {
        task.owners.push(member);
        self.set(member, self.counts[member] + 1);
    }

    fn set(&mut self, member: MemberIndex, count: usize) {
        let (process, position) = self.positions[member];
        let threads = &mut self.threads[process];
        if let Some(first) = threads.first() {
            self.lightest.remove(first);
        }
        threads.remove(&(self.counts[member], position, member));
        threads.insert((count, position, member));
        self.lightest.extend(threads.first());
        self.counts[member] = count;
    }
}
