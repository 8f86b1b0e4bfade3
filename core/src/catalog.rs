//! The mutants and marks of all packages, for the simulator. Each package declares its own in its `instrumentation` module.

/// Merges the lists of several packages into `ALL`, in the order of their numbers. A number that is used twice does not compile.
macro_rules! merge {
    ($(#[$doc:meta])+ $id:ty: $($package:ty,)+) => {
        const LEN: usize = 0 $(+ <$package>::ALL.len())+;

        $(#[$doc])+
        pub const ALL: [$id; LEN] = {
            let lists = [$(<$package>::ALL),+];
            let mut all = [lists[0][0]; LEN];
            let (mut list, mut len) = (0, 0);
            while list < lists.len() {
                let mut index = 0;
                while index < lists[list].len() {
                    let id = lists[list][index];
                    let mut position = len;
                    while position > 0 && all[position - 1].number >= id.number {
                        assert!(
                            all[position - 1].number != id.number,
                            "two packages use the same number: give the new entry a free one"
                        );
                        all[position] = all[position - 1];
                        position -= 1;
                    }
                    all[position] = id;
                    (index, len) = (index + 1, len + 1);
                }
                list += 1;
            }
            all
        };
    };
}

/// Known bugs that the simulator can enable.
pub mod mutant {
    pub use trialog_base::mutant::{MutantId as Mutant, Mutants};

    merge! {
        /// Every mutant, in the order of reports.
        Mutant:
        trialog_base::Mutant,
        trialog_metadata::Mutant,
        trialog_log::Mutant,
        trialog_scheduler::Mutant,
        trialog_group::Mutant,
        trialog_controller::Mutant,
        trialog_quorum::Mutant,
        trialog_partition::Mutant,
        trialog_remote::Mutant,
        trialog_coordinator::Mutant,
        trialog_txn::Mutant,
        trialog_share::Mutant,
        crate::instrumentation::Mutant,
    }

    /// The mutant called `name`.
    ///
    /// # Panics
    /// If there is none. In a constant, that is a compile error.
    #[must_use]
    pub const fn named(name: &str) -> Mutant {
        let all = &ALL;
        let mut index = 0;
        while index < all.len() {
            if all[index].name().eq_ignore_ascii_case(name) {
                return all[index];
            }
            index += 1;
        }
        panic!("no package declares a mutant of this name")
    }
}

/// Rare branches that the simulator counts.
pub mod mark {
    pub use trialog_base::mark::MarkId as Mark;

    merge! {
        /// Every mark, in the order of reports.
        Mark:
        trialog_log::Mark,
        trialog_quorum::Mark,
        trialog_partition::Mark,
        trialog_remote::Mark,
        trialog_group::Mark,
        trialog_coordinator::Mark,
        crate::instrumentation::Mark,
    }
}
