//! The features of Rust that a source may use: no floats or sharing in deterministic code.
//!
//! clippy.toml bans I/O, clocks and threads. These are the rules that it cannot express.

use super::code::{code_only, line_of, without_tests, words};
use super::{Complaint, complaint, is_deterministic, is_product_source};

/// The lints that ban nondeterminism, and the lint groups that include them.
pub(super) const BANS: &[&str] = &[
    "clippy::disallowed_methods",
    "clippy::disallowed_types",
    "clippy::disallowed_macros",
    "clippy::style",
    "clippy::all",
    "allow(warnings",
    "expect(warnings",
];

/// The deterministic crates forbid unsafe code, and do not disable the clippy bans.
pub fn deterministic_crate(path: &str, source: &str) -> Vec<Complaint> {
    let code = code_only(source);
    let mut complaints = Vec::new();
    let is_root = (is_deterministic(path) && path.ends_with("src/lib.rs"))
        || path == "bin/src/main.rs"
        || (path.starts_with("bin/") && path.ends_with("src/lib.rs"));
    if is_root && !code.contains("#![forbid(unsafe_code)]") {
        complaints.push(complaint(path, "must have #![forbid(unsafe_code)]"));
    }
    if !is_deterministic(path) {
        return complaints;
    }
    for ban in BANS {
        for at in words(&code, ban) {
            let location = format!("{path}:{}", line_of(&code, at));
            complaints.push(complaint(location, format!("must not override {ban}")));
        }
    }
    complaints
}

/// A word that only some files may use.
struct Restricted {
    word: &'static str,
    within: fn(&str) -> bool,
    files: &'static [&'static str],
    reason: &'static str,
}

const RESTRICTED: &[Restricted] = &[
    Restricted {
        word: "unsafe",
        within: is_product_source,
        files: &[
            "net/platform/src/allocator.rs",
            "net/platform/src/allocator/thread_cache.rs",
            "net/platform/src/lib.rs",
            "net/platform/src/linux/mod.rs",
            "net/platform/src/linux/priority.rs",
            "net/platform/src/linux/sockets.rs",
            "net/platform/src/linux/uring.rs",
            "net/platform/src/linux/write_uring.rs",
            "net/platform/src/resolver.rs",
        ],
        reason: "unsafe code belongs to the allocator and the calls of the platform",
    },
    Restricted {
        word: "target_os",
        within: is_product_source,
        files: &["net/platform/src/lib.rs", "net/platform/src/resolver.rs"],
        reason: "one package knows the operating system",
    },
    Restricted {
        word: "with_mutants",
        within: is_product_source,
        files: &["core/src/node.rs", "sim/machine/src/lib.rs"],
        reason: "only the simulator enables mutants",
    },
    Restricted {
        word: "f32",
        within: is_deterministic,
        files: &[],
        reason: "no float in state",
    },
    Restricted {
        word: "f64",
        within: is_deterministic,
        // These parse, validate and print Kafka's doubles. State holds only their bits.
        files: &[
            "core/base/src/config/double.rs",
            "core/base/src/config/table.rs",
            "core/controller/src/quotas.rs",
            "core/quota/src/bucket.rs",
            "sim/client/src/admin/quotas.rs",
        ],
        reason: "no float in state",
    },
    Restricted {
        word: "LazyLock",
        within: is_deterministic,
        // These tables are parsed from embedded text, so they are the same in every process.
        files: &[
            "core/base/src/config/table.rs",
            "core/base/src/config/effective.rs",
            "sim/check/src/message.rs",
        ],
        reason: "state belongs to the node",
    },
    Restricted {
        // clippy.toml cannot ban it: proptest's macros expand to it.
        word: "Arc",
        within: is_deterministic,
        // These share immutable data: the topic list of members with equal subscriptions, a request's denials, and a key set.
        files: &[
            "core/src/api/authorization/gate.rs",
            "core/src/api/context.rs",
            "core/base/src/keyring.rs",
            "sim/env/src/sasl.rs",
            // Immutable older versions of a disk, which the forks of the storage world share.
            "sim/storage/src/damage.rs",
            "sim/storage/src/world.rs",
            "core/group/src/consumer/assignors/mod.rs",
            "core/group/src/consumer/expressions.rs",
            "core/group/src/consumer/heartbeat.rs",
            "core/group/src/consumer/member.rs",
            "core/group/src/consumer/membership.rs",
            "core/group/src/consumer/target.rs",
        ],
        reason: "state is plain data: nothing is shared",
    },
];

/// A restricted word occurs only in the files that may use it.
pub fn restricted_words(path: &str, source: &str) -> Vec<Complaint> {
    if path.contains("/tests/") || path.ends_with("/tests.rs") {
        return Vec::new();
    }
    let code = code_only(source);
    let code = without_tests(&code);
    let checked = |rule: &&Restricted| (rule.within)(path) && !rule.files.contains(&path);
    let complaints = RESTRICTED.iter().filter(checked).flat_map(|rule| {
        let locations = words(code, rule.word).into_iter();
        locations.map(|at| {
            complaint(
                format!("{path}:{}", line_of(code, at)),
                format!("must not use {}: {}", rule.word, rule.reason),
            )
        })
    });
    complaints.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::locations;

    #[test]
    fn deterministic_crates_forbid_unsafe_and_keep_their_bans() {
        assert_eq!(
            deterministic_crate("core/src/lib.rs", "//! x\npub mod io;").len(),
            1
        );
        assert_eq!(
            deterministic_crate("core/src/lib.rs", "#![forbid(unsafe_code)]\n"),
            vec![]
        );
        assert_eq!(
            deterministic_crate(
                "sim/src/world.rs",
                "#[allow(clippy::disallowed_types)]\nfn f() {}"
            )
            .len(),
            1
        );
        for (bad, path) in [
            ("#[allow(clippy::all)]\nfn f() {}", "sim/src/a.rs"),
            ("#![expect(warnings)]", "core/src/a.rs"),
            ("mod dev;", "bin/src/main.rs"),
            ("mod reader;", "bin/transfer/src/lib.rs"),
            ("mod run;", "core/transfer/src/lib.rs"),
            ("mod admin;", "core/group/src/lib.rs"),
        ] {
            assert_eq!(deterministic_crate(path, bad).len(), 1, "{bad}");
        }
        let good = "#[allow(clippy::all_fine)]\nfn f() {} // clippy::all";
        assert_eq!(deterministic_crate("core/src/a.rs", good), vec![]);
        let allowed = "#[allow(clippy::all)]\nfn f() {}";
        assert_eq!(deterministic_crate("net/src/lib.rs", allowed), vec![]);
    }

    #[test]
    fn restricted_words_are_allowed_only_in_their_files() {
        let broken = "fn f() { Node::with_mutants() }";
        assert_eq!(
            locations(&restricted_words("net/src/a.rs", broken)),
            ["net/src/a.rs:1"]
        );
        assert_eq!(
            locations(&restricted_words("bin/src/a.rs", broken)),
            ["bin/src/a.rs:1"]
        );
        assert_eq!(restricted_words("sim/machine/src/lib.rs", broken), vec![]);
        for path in ["bin/transfer/src/a.rs", "core/transfer/src/a.rs"] {
            assert_eq!(restricted_words(path, broken).len(), 1, "{path}");
        }
        let float = "struct S { mean: f64 }";
        assert_eq!(restricted_words("sim/src/a.rs", float).len(), 1);
        assert_eq!(restricted_words("bin/src/a.rs", float), vec![]);
        let test = format!("#[cfg(test)]\nmod tests {{ {float} }}");
        assert_eq!(restricted_words("sim/src/a.rs", &test), vec![]);
    }
}
