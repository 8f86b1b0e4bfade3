//! What a power cut leaves of the unsynced names and bytes of a disk.

use super::{Disk, Missing, Node, ROOT};
use crate::crashfs::content::{Content, PAGE, SECTOR, Sparse};
use std::collections::BTreeSet;

/// The effect of a power cut on the unsynced changes of one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteOutcome {
    /// All lost.
    Lost,
    /// All kept.
    Kept,
    /// Each sector on its own, each at some moment of its history.
    TornBySector,
    /// Each page on its own.
    TornByPage,
    /// The length is kept, the bytes are not: where there were none before, zeros.
    Hollow,
    /// Written back from the beginning, but no further than so many pages.
    FirstPages(u64),
    /// All kept up to the last truncate, which is lost with what came after it.
    Untruncated,
}

/// The effect of a power cut on the unsynced changes of directories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entries {
    /// All lost.
    Lost,
    /// All kept.
    Kept,
    /// The first few, over all directories, as with one journal.
    Prefix,
    /// Any, each name at some moment of its history.
    Subset,
    /// Those alone that concern a name with this text in it.
    Only(&'static str),
}

/// The damage of a power cut. `None` is drawn from the seed, separately for each file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Plan {
    /// Names every choice.
    pub seed: u64,
    /// The outcome for all files.
    pub data: Option<WriteOutcome>,
    /// The outcome for all directories.
    pub entries: Option<Entries>,
}

impl Plan {
    /// Everything drawn.
    pub fn drawn(seed: u64) -> Plan {
        Plan {
            seed,
            data: None,
            entries: None,
        }
    }

    /// Everything unsynced lost.
    pub fn lost() -> Plan {
        Plan {
            seed: 0,
            data: Some(WriteOutcome::Lost),
            entries: Some(Entries::Lost),
        }
    }
}

/// The effects of a power cut.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PowerCutReport {
    /// Files with unsynced changes.
    pub files_dirty: usize,
    /// Of them, those whose contents the power cut changed.
    pub files_changed: usize,
    /// Unsynced changes of directories.
    pub entries_pending: usize,
    /// Of them, those that the power cut undid.
    pub entries_lost: usize,
    /// Syncs that a rule ignored since the previous power cut.
    pub syncs_ignored: u64,
}

impl Disk {
    /// The disk after a power cut at this moment.
    pub fn after_power_cut(&self, plan: Plan) -> (Disk, PowerCutReport) {
        let mut report = PowerCutReport {
            entries_pending: self.pending.len(),
            syncs_ignored: self.ignored,
            ..PowerCutReport::default()
        };
        let mut left = self.clone();
        left.pending.clear();
        let entries = plan
            .entries
            .unwrap_or_else(|| match draw(plan.seed, &[1]) % 4 {
                0 => Entries::Lost,
                1 => Entries::Prefix,
                2 => Entries::Subset,
                _ => Entries::Kept,
            });
        let prefix = draw(plan.seed, &[2]) as usize % (self.pending.len() + 1);
        let mut undone: BTreeSet<(u64, String)> = BTreeSet::new();
        for (index, change) in self.pending.iter().enumerate() {
            let survives = match entries {
                Entries::Lost => false,
                Entries::Kept => true,
                Entries::Prefix => index < prefix,
                Entries::Subset => {
                    draw(plan.seed, &[3, index as u64]).is_multiple_of(2)
                        && !change
                            .names
                            .iter()
                            .any(|(d, n, _)| undone.contains(&(*d, n.clone())))
                }
                Entries::Only(text) => change.names.iter().any(|(_, n, _)| n.contains(text)),
            };
            if survives {
                left.settle(change);
            } else {
                report.entries_lost += 1;
                undone.extend(change.names.iter().map(|(d, n, _)| (*d, n.clone())));
            }
        }
        for (ino, node) in &mut left.nodes {
            match node {
                Node::Directory { now, durable } => *now = durable.clone(),
                Node::File(content) if content.pending() == 0 => {}
                Node::File(content) => {
                    report.files_dirty += 1;
                    let image = surviving_content(content, plan, *ino);
                    report.files_changed += usize::from(image != *content.now());
                    *content = Content::settled(image);
                }
            }
        }
        left.sweep();
        left.sync_counts.clear();
        left.ignored = 0;
        left.frozen = false;
        left.rules.retain(|rule| rule.what == Missing::Every);
        (left, report)
    }

    /// Drops unreachable inodes, and records the locations of the others.
    fn sweep(&mut self) {
        let mut reached = BTreeSet::from([ROOT]);
        let mut open = vec![ROOT];
        self.locations.clear();
        while let Some(directory) = open.pop() {
            let Some(Node::Directory { now, .. }) = self.nodes.get(&directory) else {
                continue;
            };
            for (name, ino) in now.clone() {
                self.locations.insert(ino, (directory, name));
                if reached.insert(ino) {
                    open.push(ino);
                }
            }
        }
        self.nodes.retain(|ino, _| reached.contains(ino));
    }
}

/// The contents of one file after a power cut.
fn surviving_content(content: &Content, plan: Plan, ino: u64) -> Sparse {
    let seed = plan.seed;
    let outcome = plan.data.unwrap_or_else(|| match draw(seed, &[4]) % 4 {
        0 => WriteOutcome::Lost,
        _ => match draw(seed, &[5, ino]) % 4 {
            0 => WriteOutcome::Lost,
            1 => WriteOutcome::Kept,
            2 => WriteOutcome::TornBySector,
            _ => WriteOutcome::TornByPage,
        },
    });
    let length = |n: usize| draw(seed, &[6, ino]) as usize % (n + 1);
    match outcome {
        WriteOutcome::Lost => content.durable().clone(),
        WriteOutcome::Kept => content.now().clone(),
        WriteOutcome::TornBySector => {
            content.torn(|s, n| draw(seed, &[7, ino, s]) as usize % (n + 1), length)
        }
        WriteOutcome::TornByPage => content.torn(
            |s, n| draw(seed, &[8, ino, s / (PAGE / SECTOR)]) as usize % (n + 1),
            length,
        ),
        WriteOutcome::Hollow => content.torn(|_, _| 0, |n| n),
        WriteOutcome::FirstPages(pages) => {
            let mut image = content.now().clone();
            image.resize(image.len().min(pages * PAGE));
            image
        }
        WriteOutcome::Untruncated => content.untruncated(),
    }
}

/// A number that depends only on the seed and the subject.
fn draw(seed: u64, subject: &[u64]) -> u64 {
    let mut state = seed ^ 0x9e37_79b9_7f4a_7c15;
    for word in subject {
        state = state
            .wrapping_add(*word)
            .wrapping_mul(0xbf58_476d_1ce4_e5b9);
        state ^= state >> 29;
        state = state.wrapping_mul(0x94d0_49bb_1331_11eb);
        state ^= state >> 32;
    }
    state >> 8
}
