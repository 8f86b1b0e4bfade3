//! The sticky assignor alone.

use std::collections::BTreeSet;

use super::*;
use crate::streams::Target;
use crate::streams::assignor::{Candidate, assign};
use crate::streams::layout::Tasks;

fn stateful(count: usize) -> BTreeMap<Str, Tasks> {
    BTreeMap::from([(
        "0".into(),
        Tasks {
            count: count as i32,
            is_stateful: true,
        },
    )])
}

#[test]
fn a_growing_group_stays_balanced_and_an_unchanged_one_moves_nothing() {
    let processes = ["a", "a", "b", "c", "a", "b", "d"].map(Str::from);
    let offsets = &BTreeMap::new();
    for (tasks, standbys) in (1..30).flat_map(|tasks| [0, 1, 2].map(|standbys| (tasks, standbys))) {
        let mut targets: Vec<Target> = Vec::new();
        for members in 1..=processes.len() {
            let processes = &processes[..members];
            let next = |previous: &[Target]| {
                let candidates = processes
                    .iter()
                    .enumerate()
                    .map(|(index, process)| Candidate {
                        process,
                        previous: previous.get(index),
                        offsets,
                    });
                assign(&Vec::from_iter(candidates), &stateful(tasks), standbys)
            };
            targets = next(&targets);
            assert_eq!(next(&targets), targets);
            let mut in_process = BTreeSet::new();
            for (target, process) in targets.iter().zip(processes) {
                let active = target
                    .iter()
                    .filter(|task| task.role == Role::Active)
                    .count();
                assert!((tasks / members..=tasks.div_ceil(members)).contains(&active));
                assert!(
                    target
                        .iter()
                        .all(|task| in_process.insert((process, &task.id)))
                );
            }
            assert_eq!(
                in_process.len(),
                tasks * BTreeSet::from_iter(processes).len().min(standbys + 1)
            );
        }
    }
}

#[test]
fn a_task_without_an_owner_goes_to_the_newest_state() {
    let task = (Str::from("0"), 0);
    let members = [("a", 5), ("b", 9), ("c", 7)]
        .map(|(process, offset)| (Str::from(process), BTreeMap::from([(task.clone(), offset)])));
    let candidates = members.each_ref().map(|(process, offsets)| Candidate {
        process,
        previous: None,
        offsets,
    });
    let expected = [None, Some(Role::Active), Some(Role::Standby)]
        .map(|role| Target::from_iter(role.map(|role| role.of(task.clone()))));
    assert_eq!(assign(&candidates, &stateful(1), 1), expected);
}
