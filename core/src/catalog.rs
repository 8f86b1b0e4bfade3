//! The mutants and marks of all packages, for the simulator. Each package declares its own in its `instrumentation` module.

/// Joins the lists of several packages into `ALL`. It does not compile unless their numbers ascend.
macro_rules! join {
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
                    assert!(
                        len == 0 || all[len - 1].number < id.number,
                        "each package needs a higher number than the one before it"
                    );
                    all[len] = id;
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

    join! {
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
        trialog_log::format::Mutant,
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

    join! {
        /// Every mark, in the order of reports.
        Mark:
        trialog_log::Mark,
        trialog_group::Mark,
        trialog_quorum::Mark,
        trialog_partition::Mark,
        trialog_remote::Mark,
        trialog_coordinator::Mark,
        crate::instrumentation::Mark,
    }
}
