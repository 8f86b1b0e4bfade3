//! The features on which a seed spends its events.
//!
//! A seed takes up to three themes, with the settings, clients and faults that they need, and leaves
//! out the clients of the others. Consecutive seeds take turns with the first two, so a short
//! range covers all of them. One seed in eight, and a run with the user's plan, properties or
//! faults, mix all features instead, each with its own odds. A tiny seed has only those two themes,
//! or one of them.

use trialog_sim_base::choice::Draws;
use trialog_sim_base::faults::Fault;

use super::Scale;

/// A feature of the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::plan) enum Theme {
    /// Tiny segments, retention and frequent metadata snapshots.
    Segments,
    Compaction,
    Groups,
    Transactions,
    /// Share groups.
    Queues,
    Streams,
    Tiering,
    /// Small budgets for responses, slow readers and quotas.
    Memory,
    /// Frequent changes of topics and properties.
    Admin,
    /// ACLs, SASL and malformed frames.
    Security,
    /// Two log directories, and disks that fail, fill up or corrupt data.
    Disks,
    Imports,
    /// A dynamic quorum, or a metadata log that is deleted early.
    Quorum,
    /// Short timeouts, elections and lasting faults.
    Failover,
    /// Reassignments and throttles.
    Moves,
    /// Damaged files of a broker whose partitions all have three replicas.
    Damage,
    Healing,
}

use Theme::*;

/// Two lists from each of which a seed takes the next theme. Their lengths have no common divisor,
/// so every pair occurs.
type Rotation = [&'static [Theme]; 2];

/// A feature of the log, and one of the API. Groups have two protocols.
const OF_NODE: Rotation = [
    &[Imports, Segments, Tiering, Memory, Compaction, Disks],
    &[
        Transactions,
        Groups,
        Queues,
        Security,
        Admin,
        Groups,
        Streams,
    ],
];
/// A feature that needs several nodes, and any other.
const OF_CLUSTER: Rotation = [
    &[Failover, Moves, Quorum, Failover, Damage, Healing],
    &[
        Imports,
        Transactions,
        Segments,
        Groups,
        Tiering,
        Security,
        Compaction,
        Queues,
        Transactions,
        Disks,
        Memory,
        Admin,
        Streams,
    ],
];

impl Theme {
    /// The themes with which it shares the most code.
    fn companions(self) -> &'static [Theme] {
        match self {
            Segments => &[Disks, Transactions, Admin],
            Compaction => &[Transactions, Groups, Disks],
            Groups => &[Transactions, Admin, Compaction],
            Transactions => &[Groups, Compaction, Segments],
            Queues => &[Transactions, Admin],
            Streams => &[Groups, Admin],
            Tiering => &[Segments, Transactions, Disks, Memory],
            Memory => &[Groups, Segments, Queues, Tiering],
            Admin => &[Groups, Segments, Disks],
            Security => &[Groups, Transactions, Queues, Streams],
            Disks => &[Segments, Compaction, Groups],
            Imports => &[Segments, Disks, Tiering],
            Quorum => &[Admin, Security, Failover],
            Failover => &[Groups, Transactions, Segments, Disks],
            Moves => &[Groups, Segments, Disks],
            Damage => &[Segments, Compaction, Transactions],
            Healing => &[Moves, Admin, Failover],
        }
    }

    /// The faults that mostly concern it. Those that are impossible without it are not listed.
    fn faults(self) -> &'static [Fault] {
        use Fault::*;
        match self {
            Segments => &[RotBeside, RotOfNumber, LatentErrorBeside, DeathInTruncation],
            Compaction => &[FileWriteFails, LongAbsence],
            Groups | Queues | Streams => &[InternalWriteFails],
            Transactions => &[
                InternalWriteFails,
                LateVerification,
                LongAbsence,
                CoordinatorReturns,
                RejectedMarker,
            ],
            Admin => &[UnreadableLeftover],
            Disks => &[
                DiskError,
                DiskFull,
                Rot,
                RotOfNode,
                LatentError,
                LatentErrorOfNode,
                MisdirectedWrite,
                CorruptReplica,
                DuplicateLog,
                DeathInRename,
                FileWriteFails,
                HeldOperation,
            ],
            Quorum => &[WorstMajority, QuorumStateDeleted, BlankVoter, LongAbsence],
            Failover => &[
                LateExpansion,
                TwoElections,
                LateRequest,
                LostIsrResponse,
                WrongSuspicion,
                DeathInTruncation,
                HeldOperation,
            ],
            Moves => &[UnsafeCancellation, LateExpansion],
            Damage => &[FilesDamaged, DisksReplaced],
            Healing => &[LongAbsence],
            Tiering | Memory | Security | Imports => &[],
        }
    }
}

/// How a seed treats a feature or a kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Emphasis {
    /// It belongs to a theme of the seed.
    On,
    /// It belongs to other themes only.
    Off,
    /// It has its own odds.
    Mixed,
}

/// The themes of one seed. Without any, it mixes all features.
#[derive(Clone, Debug, Default)]
pub(in crate::plan) struct Themes(Vec<Theme>);

impl Themes {
    pub fn draw(seed: u64, nodes: usize, scale: Scale) -> Themes {
        let mut draws = Draws::new(seed, "themes", 0);
        if draws.one_in(8) && scale == Scale::Full {
            return Themes::default();
        }
        let rotation = if nodes == 1 { OF_NODE } else { OF_CLUSTER };
        // A soak runs each seed on clusters of several sizes, which then have different themes.
        let turn = seed.wrapping_add(4 * nodes as u64);
        let pair = rotation.map(|list| list[(turn % list.len() as u64) as usize]);
        let one = draws.pick(&pair);
        let mut themes = pair.to_vec();
        match draws.below(8) {
            // Another feature's traffic can hide a missing wakeup.
            0 => themes = vec![one],
            1..=3 if scale == Scale::Full => {
                let companion = draws.pick(one.companions());
                themes.extend(Some(companion).filter(|theme| !pair.contains(theme)));
            }
            _ => {}
        }
        Themes(themes)
    }

    pub(super) fn is_mixed(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn includes(&self, theme: Theme) -> bool {
        self.0.contains(&theme)
    }

    /// The emphasis of a feature that belongs to each of `themes`.
    pub(super) fn emphasis(&self, themes: &[Theme]) -> Emphasis {
        if self.is_mixed() {
            Emphasis::Mixed
        } else if themes.iter().any(|theme| self.includes(*theme)) {
            Emphasis::On
        } else {
            Emphasis::Off
        }
    }

    pub(super) fn emphasis_of_fault(&self, kind: Fault) -> Emphasis {
        let mut owners = OF_CLUSTER.concat();
        owners.retain(|theme| theme.faults().contains(&kind));
        if owners.is_empty() {
            Emphasis::Mixed
        } else {
            self.emphasis(&owners)
        }
    }

    /// The description of a plan; empty if it mixes all features.
    pub fn describe(&self) -> String {
        let names = Vec::from_iter(self.0.iter().map(|theme| format!("{theme:?}")));
        if names.is_empty() {
            return String::new();
        }
        format!("themes: {}", names.join(", ").to_lowercase())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_range_of_seeds_has_every_theme_and_a_mix() {
        for (nodes, all) in [(1, OF_NODE.concat()), (3, OF_CLUSTER.concat())] {
            let drawn = Vec::from_iter((1..=40).map(|seed| Themes::draw(seed, nodes, Scale::Full)));
            assert!(drawn.iter().any(Themes::is_mixed));
            for theme in &all {
                assert!(drawn.iter().any(|one| one.includes(*theme)), "{theme:?}");
            }
            let mut themes = drawn.iter().flat_map(|one| &one.0);
            assert!(themes.all(|theme| all.contains(theme)));
        }
    }
}
