//! The tidy rules: conventions of the source tree that the compiler does not check.
//!
//! Each rule is a pure function from text to complaints, so a unit test can show that it fails on a small bad sample. No rule
//! reads a file: `tests/tests/repository/tidy.rs` walks the tree. Rules for code ignore comments and literals.

mod closed_enums;
mod code;
mod log_layers;
mod vocabulary;

use std::collections::{BTreeMap, BTreeSet};

pub use closed_enums::closed_enums;
use code::{code_only, is_word, line_of, without_tests, word_at};
pub use log_layers::log_layers;
pub use vocabulary::vocabulary;

/// A violation of a rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Complaint {
    /// The path from the repository's root, with a line number if there is one.
    pub location: String,
    /// The problem, and how to fix it.
    pub message: String,
}

pub(crate) fn complaint(location: impl Into<String>, message: impl Into<String>) -> Complaint {
    Complaint {
        location: location.into(),
        message: message.into(),
    }
}

/// The packages and directories whose modules are layers, top layer first. A module imports only from lower layers. Cargo orders the packages.
const LAYERS: &[(&str, &[&[&str]])] = &[
    (
        "core/src/",
        &[
            &["node", "catalog"],
            &["api"],
            &["broker"],
            &["broker_monitor", "controller_client", "coordinators"],
            &["format", "instrumentation"],
        ],
    ),
    (
        "core/base/src/",
        &[
            &["peer"],
            &["pending", "keyring", "log_counts"],
            // An Effect carries Events, so `io` is above `event`.
            &["io"],
            &[
                "decision",
                "event",
                "indexed_map",
                "log_set",
                "murmur",
                "object",
            ],
            &["work", "acl", "instrumentation"],
            &[
                "trigger",
                "rng",
                "mark",
                "mutant",
                "config",
                "escape",
                "metadata_log",
            ],
            &["time"],
            &["collect"],
        ],
    ),
    (
        "sim/src/",
        &[
            &["script", "shrink", "capture", "mutants", "html"],
            &["world"],
            &["report"],
            &["plan"],
        ],
    ),
    (
        "sim/base/src/",
        &[
            &["machine", "faults", "invariant", "names"],
            &["disk", "hardware", "subject"],
            &["hash", "damage"],
            &["net"],
            &[
                "choice",
                "clock",
                "ids",
                "limits",
                "members",
                "objects",
                "records",
                "text",
                "users",
                "verdict",
                "voter_set",
                "wakeup_check",
            ],
        ],
    ),
    (
        "sim/src/world/",
        &[&["tests"], &["scenario"], &["actors"], &["host"]],
    ),
];

/// First path segments below the crate's root that a file names: `(byte offset, segment)`.
fn root_segments(code: &str, module_path: &[&str]) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    for start in ["crate::", "super::"] {
        for (at, _) in code.match_indices(start) {
            if code[..at].ends_with(|c| is_word(c) || c == ':' || c == '$') {
                continue;
            }
            let mut rest = &code[at..];
            if start == "super::" {
                let mut up = 0;
                while let Some(after) = rest.strip_prefix("super::") {
                    up += 1;
                    rest = after;
                }
                if up != module_path.len() {
                    continue;
                }
            } else {
                rest = &rest[start.len()..];
            }
            match rest.strip_prefix('{') {
                Some(group) => found.extend(group_heads(group).into_iter().map(|head| (at, head))),
                None => found.push((at, word_at(rest).to_owned())),
            }
        }
    }
    found
}

/// The first words of the items of a braced import, up to its closing brace.
fn group_heads(group: &str) -> Vec<String> {
    let (mut depth, mut is_first, mut heads) = (0, true, Vec::new());
    for (at, c) in group.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth == 0 => break,
            '}' => depth -= 1,
            ',' if depth == 0 => is_first = true,
            c if is_first && is_word(c) => {
                heads.push(word_at(&group[at..]).to_owned());
                is_first = false;
            }
            _ => {}
        }
    }
    heads
}

/// A file of a layered package imports only from the layers below its own module.
pub fn import_direction(path: &str, source: &str) -> Vec<Complaint> {
    let roots = LAYERS.iter();
    roots
        .flat_map(|(root, layers)| direction_below(root, layers, path, source))
        .collect()
}

fn direction_below(root: &str, layers: &[&[&str]], path: &str, source: &str) -> Vec<Complaint> {
    let Some(inside) = path
        .strip_prefix(root)
        .and_then(|inside| inside.strip_suffix(".rs"))
    else {
        return Vec::new();
    };
    let layer = |module: &str| layers.iter().position(|modules| modules.contains(&module));
    if inside == "lib" || inside == "mod" {
        return Vec::new();
    }
    let module_path: Vec<&str> = inside.trim_end_matches("/mod").split('/').collect();
    let module = module_path[0];
    let Some(module_layer) = layer(module) else {
        return vec![complaint(
            path,
            format!("the module {module} is in no layer of {root}"),
        )];
    };
    // Paths into a directory such as `src/world/` count from there.
    let directory = root.split_once("src/").map_or("", |(_, below)| below);
    let prefix = format!("crate::{}", directory.replace('/', "::"));
    let code = code_only(source).replace(&prefix, "crate::");
    let code = without_tests(&code);
    let mut complaints = Vec::new();
    for (at, target) in root_segments(code, &module_path) {
        if target == module {
            continue;
        }
        let location = format!("{path}:{}", line_of(code, at));
        match layer(&target) {
            Some(other) if other == module_layer => complaints.push(complaint(
                location,
                format!("{module} and {target} are siblings and never import each other"),
            )),
            Some(other) if other < module_layer => complaints.push(complaint(
                location,
                format!("{module} imports {target}, which is in a higher layer"),
            )),
            // A lower layer, or an item of the package's root.
            Some(_) | None => {}
        }
    }
    complaints
}

/// The log, and the packages that depend on it.
const NEED_LOG: &[&str] = &[
    "trialog-log",
    "trialog-quorum",
    "trialog-partition",
    "trialog-coordinator",
    "trialog-producer",
    "trialog-share",
    "trialog-remote",
    "trialog-txn",
];

/// The packages of the simulator that a hosted cluster needs.
const HOSTING: &[&str] = &[
    "trialog-sim-base",
    "trialog-sim-trace",
    "trialog-sim-env",
    "trialog-sim-hosted",
];

/// A package has only the dependencies that its layer allows, and its manifest does not disable the clippy bans.
pub fn package_direction(path: &str, manifest: &str) -> Vec<Complaint> {
    let forbidden: &[&str] = match path {
        _ if path.starts_with("core/") => &[
            "trialog-sim",
            "trialog-net",
            "trialog-tests",
            "tokio",
            "madsim",
            "rustix",
            "libc",
            "rand",
            "tempfile",
        ],
        _ if path.starts_with("sim/") && !path.starts_with("sim/testkit/") => &[
            "trialog-net",
            "trialog-tests",
            "tokio",
            "madsim",
            "rustix",
            "libc",
            "tempfile",
        ],
        "net/Cargo.toml" => &["trialog-sim", "trialog-tests"],
        "bin/Cargo.toml" => &["trialog-tests"],
        _ => &[],
    };
    // These compile in parallel with the log.
    let is_beside_log = ["group", "controller", "machine", "metadata", "quota"]
        .iter()
        .any(|package| path == format!("core/{package}/Cargo.toml"));
    // Applications that use a hosted cluster build without the checkers and the simulated clients.
    let is_hosting = ["base", "trace", "env", "hosted", "chaos", "testkit"]
        .iter()
        .any(|package| path == format!("sim/{package}/Cargo.toml"));
    let mut complaints = Vec::new();
    let mut section = "";
    for (number, line) in manifest.lines().enumerate() {
        if line.starts_with('[') {
            section = line;
        }
        let name = line.split(['.', '=', ' ']).next().unwrap_or("");
        let location = || format!("{path}:{}", number + 1);
        let family = if name.starts_with("trialog-sim-") {
            "trialog-sim"
        } else {
            name
        };
        if forbidden.contains(&family)
            || (is_beside_log && NEED_LOG.contains(&name))
            || (is_hosting && family == "trialog-sim" && !HOSTING.contains(&name))
        {
            complaints.push(complaint(location(), format!("must not depend on {name}")));
        }
        if section.contains("lints")
            && BANS
                .iter()
                .any(|ban| ban.rsplit([':', '(']).next() == Some(name))
        {
            complaints.push(complaint(location(), format!("must not override {name}")));
        }
    }
    complaints
}

/// The entries of the repository's root, except the hidden ones.
pub const TOP_LEVEL: &[&str] = &[
    "Cargo.toml",
    "Cargo.lock",
    "LICENSE",
    "README.md",
    "ARCHITECTURE.md",
    "docs",
    "core",
    "sim",
    "net",
    "bin",
    "tests",
];

/// The top level has exactly these entries.
pub fn layout(names: &BTreeSet<String>) -> Vec<Complaint> {
    let mut complaints = Vec::new();
    for name in names {
        if !TOP_LEVEL.contains(&name.as_str()) && !name.starts_with('.') {
            complaints.push(complaint(name, "does not belong at the top level"));
        }
    }
    for name in TOP_LEVEL {
        if !names.contains(*name) {
            complaints.push(complaint(*name, "is missing at the top level"));
        }
    }
    complaints
}

/// The lints that ban nondeterminism, and the lint groups that include them.
const BANS: &[&str] = &[
    "clippy::disallowed_methods",
    "clippy::disallowed_types",
    "clippy::disallowed_macros",
    "clippy::style",
    "clippy::all",
    "allow(warnings",
    "expect(warnings",
];

/// The modules of `std` that the deterministic crates may use. clippy.toml bans parts of some, such as the clocks of `time`.
const STD: &[&str] = &[
    "any",
    "borrow",
    "cmp",
    "collections",
    "convert",
    "error",
    "fmt",
    "hash",
    "hint",
    "io",
    "iter",
    "marker",
    "mem",
    "ops",
    "panic",
    "slice",
    "str",
    "sync",
    "task",
    "time",
];

/// Whether `path` is a source of the node's state machine: of a package in `core`, other than the protocol and SASL libraries.
pub fn is_core_source(path: &str) -> bool {
    let is_library = path.starts_with("core/wire/") || path.starts_with("core/sasl/");
    path.starts_with("core/") && path.contains("/src/") && !is_library
}

fn is_deterministic(path: &str) -> bool {
    let is_simulator = path.starts_with("sim/")
        && path.contains("/src/")
        && !path.starts_with("sim/testkit/")
        && !path.starts_with("sim/examples/");
    is_core_source(path) || is_simulator
}

fn is_product_source(path: &str) -> bool {
    is_deterministic(path) || path.starts_with("net/src/") || path.starts_with("bin/src/")
}

/// The deterministic crates forbid unsafe code, use only the allowed modules of `std`, and do not disable the clippy bans.
pub fn deterministic_crate(path: &str, source: &str) -> Vec<Complaint> {
    let code = code_only(source);
    let mut complaints = Vec::new();
    let is_root =
        (is_deterministic(path) && path.ends_with("src/lib.rs")) || path == "bin/src/main.rs";
    if is_root && !code.contains("#![forbid(unsafe_code)]") {
        complaints.push(complaint(path, "must have #![forbid(unsafe_code)]"));
    }
    if !is_deterministic(path) {
        return complaints;
    }
    let mut report = |at: usize, message: String| {
        complaints.push(complaint(format!("{path}:{}", line_of(&code, at)), message));
    };
    for ban in BANS {
        for at in words(&code, ban) {
            report(at, format!("must not override {ban}"));
        }
    }
    for (at, _) in code.match_indices("std::") {
        if code[..at].ends_with(is_word) {
            continue;
        }
        let rest = &code[at + "std::".len()..];
        let named = match rest.strip_prefix('{') {
            Some(group) => group_heads(group),
            None => vec![word_at(rest).to_owned()],
        };
        for module in named.iter().filter(|name| !STD.contains(&name.as_str())) {
            report(at, format!("must not use std::{module}"));
        }
    }
    complaints
}

/// The byte offsets at which `word` occurs as a complete word.
fn words(code: &str, word: &str) -> Vec<usize> {
    let all = code.match_indices(word).map(|(at, _)| at);
    all.filter(|at| {
        !code[..*at].ends_with(is_word) && !code[at + word.len()..].starts_with(is_word)
    })
    .collect()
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
            "net/src/allocator.rs",
            "net/src/allocator/thread_cache.rs",
            "net/src/platform/linux/mod.rs",
            "net/src/platform/linux/priority.rs",
            "net/src/platform/linux/uring.rs",
            "net/src/platform/mod.rs",
            "net/src/platform/resolver.rs",
        ],
        reason: "unsafe code belongs to the allocator and the calls of the platform",
    },
    Restricted {
        word: "target_os",
        within: is_product_source,
        files: &["net/src/platform/mod.rs", "net/src/platform/resolver.rs"],
        reason: "one module knows the operating system",
    },
    Restricted {
        word: "with_mutants",
        within: is_product_source,
        files: &["core/src/node.rs", "sim/base/src/machine.rs"],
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

/// Every public item's name occurs outside its definition. The compiler does not warn about unused public items.
pub fn used(sources: &[(String, String)]) -> Vec<Complaint> {
    let texts: Vec<(&str, String)> = sources
        .iter()
        .map(
            |(path, source)| match path.starts_with("core/wire/build/") {
                // The generator has code in its string literals.
                true => (path.as_str(), source.clone()),
                false => (path.as_str(), code_only(source)),
            },
        )
        .collect();
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    let mut defined: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (path, text) in &texts {
        for word in text.split(|c| !is_word(c)) {
            *counts.entry(word).or_default() += 1;
        }
        for at in words(text, "pub") {
            if let Some(name) = defines(&text[at..]) {
                let location = format!("{path}:{}", line_of(text, at));
                defined.entry(name).or_default().push(location);
            }
        }
    }
    let unused = defined
        .iter()
        .filter(|(name, locations)| counts.get(*name) == Some(&locations.len()));
    unused
        .flat_map(|(name, locations)| {
            let message = format!("{name} is unused: delete it");
            locations
                .iter()
                .map(move |location| complaint(location, &message))
        })
        .collect()
}

/// The name of the public item that `item` starts with.
fn defines(item: &str) -> Option<&str> {
    let head = item.lines().next()?;
    let mut words = head.split_whitespace().skip(1).peekable();
    while let Some(word) = words.next() {
        match word {
            "async" | "unsafe" => {}
            "const" if words.peek() == Some(&"fn") => {}
            "fn" | "const" | "static" | "struct" | "enum" | "trait" | "type" => {
                return words.next().map(word_at);
            }
            _ => return None,
        }
    }
    None
}

/// Every file has a header comment, no stub and no ignored test.
pub fn finished(path: &str, source: &str) -> Vec<Complaint> {
    let mut complaints = Vec::new();
    let header = source
        .lines()
        .find(|line| !line.trim().is_empty() && !line.starts_with("#!["));
    if !header.is_some_and(|line| line.starts_with("//!")) {
        complaints.push(complaint(
            path,
            "must start with a //! comment that describes the module",
        ));
    }
    let code = code_only(source);
    for stub in ["todo!", "unimplemented!", "dbg!", "#[ignore"] {
        for (at, _) in code.match_indices(stub) {
            if !code[..at].ends_with(is_word) {
                complaints.push(complaint(
                    format!("{path}:{}", line_of(&code, at)),
                    format!("{stub} marks unfinished work"),
                ));
            }
        }
    }
    complaints
}

/// Absolute paths that mean the same on every machine: system paths, those of Kafka's defaults and examples, and the data
/// directories of simulated nodes.
const COMMON_PATHS: &[&str] = &[
    "/dev/",
    "/proc/",
    "/sys/fs/cgroup",
    "/usr/bin/",
    "/etc/resolv.conf",
    "/etc/nsswitch.conf",
    "/var/lib/trialog",
    "/usr/local/bin/",
    "/etc/systemd/system/",
    "/etc/trialog/",
    // Prometheus's HTTP API.
    "/api/v1/query",
    "/etc/kafka/secrets",
    "/opt/kafka/bin/",
    "/usr/share",
    "/tmp/kafka-logs",
    "/data/",
];
/// URLs that only identify a licence or an XML schema.
const NAMING_HOSTS: &[&str] = &[
    "www.apache.org/",
    "maven.apache.org/POM/",
    "www.w3.org/2000/svg",
];

/// No text names a path of its author's machine, an external host, or a document that is not in the repository.
pub fn portable(path: &str, text: &str, documents: &BTreeSet<String>) -> Vec<Complaint> {
    let mut complaints = Vec::new();
    let mut is_in_package = false;
    for (number, line) in text.lines().enumerate() {
        let mut report = |message: String| {
            complaints.push(complaint(format!("{path}:{}", number + 1), message));
        };
        for (at, _) in line.match_indices('/') {
            let before = line[..at].chars().next_back();
            let found = line[at..].split(|c| !is_path_char(c)).next().unwrap_or("");
            // `/x` alone is a suffix, a URL path or a division, and `//` is a comment.
            let is_path = before.is_none_or(|c| c.is_whitespace() || "\"'`(=:,".contains(c))
                && found[1..].starts_with(|c: char| c.is_ascii_alphabetic())
                && found[1..].trim_end_matches('/').contains('/');
            let common = COMMON_PATHS.iter().any(|start| found.starts_with(start));
            if is_path && !common && !is_in_package {
                report(format!("names {found}, which is specific to one machine"));
            }
        }
        for (at, _) in line.match_indices("://") {
            let is_web = line[..at].ends_with("http") || line[..at].ends_with("https");
            let host = &line[at + "://".len()..];
            let is_placeholder = host.starts_with('{');
            if is_web && !is_placeholder && !NAMING_HOSTS.iter().any(|name| host.starts_with(name))
            {
                report(format!("names a host: {host}"));
            }
        }
        for (at, _) in line.match_indices(".md") {
            let name = line[..at].rsplit(|c| !is_path_char(c)).next().unwrap_or("");
            let document = format!("{}.md", name.trim_start_matches("../"));
            let ends_here = !line[at + ".md".len()..].starts_with(is_word);
            if ends_here && !name.is_empty() && !documents.iter().any(|d| d.ends_with(&document)) {
                report(format!("names {document}, which is not in the repository"));
            }
        }
        // `concat!(env!("CARGO_MANIFEST_DIR"), "/…")` is relative to the package.
        is_in_package = line.contains("CARGO_MANIFEST_DIR");
    }
    complaints
}

fn is_path_char(c: char) -> bool {
    is_word(c) || "/.-".contains(c)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn locations(complaints: &[Complaint]) -> Vec<&str> {
        complaints.iter().map(|c| c.location.as_str()).collect()
    }

    #[test]
    fn imports_go_down() {
        let count = |path: &str, source: &str| import_direction(path, source).len();
        let path = "core/src/broker/stall.rs";
        assert_eq!(count(path, "use crate::{broker::x, format::{a, b}};"), 0);
        assert_eq!(count(path, "use super::x;\nuse trialog_log::node;"), 0);
        assert_eq!(count(path, "use crate::{format, api::{a, b}};"), 1);
        assert_eq!(count(path, "use super::super::node::x;"), 1);
        assert_eq!(
            count(path, "#[cfg(test)]\nmod tests { use crate::node::x; }"),
            0
        );
        assert_eq!(
            count("core/base/src/io.rs", "fn f() { crate::peer::g() }"),
            1
        );
        assert_eq!(
            count("core/base/src/pending.rs", "use crate::keyring::x;"),
            1
        );
        assert_eq!(count("core/src/attic/mod.rs", ""), 1);
        assert_eq!(count("sim/base/src/net.rs", "use crate::machine::x;"), 1);
        let path = "sim/src/world/host/view.rs";
        assert_eq!(count(path, "use crate::{plan::x, world::RunOptions};"), 0);
        assert_eq!(count(path, "use crate::world::actors::x;"), 1);
        assert_eq!(count(path, "use super::super::actors::x;"), 1);
        assert_eq!(count(path, "use crate::script::x;"), 1);
    }

    #[test]
    fn packages_have_only_allowed_dependencies() {
        let checkers = "[dependencies]\ntrialog-sim-check.workspace = true";
        assert_eq!(package_direction("sim/chaos/Cargo.toml", checkers).len(), 1);
        assert_eq!(package_direction("sim/client/Cargo.toml", checkers), []);
        assert_eq!(
            package_direction(
                "net/Cargo.toml",
                "[dependencies]\ntrialog-sim.workspace = true"
            )
            .len(),
            1
        );
        assert_eq!(
            package_direction("core/Cargo.toml", "tokio = \"1\"").len(),
            1
        );
        let lints = "[workspace.lints.clippy]\nall = \"allow\"\ndbg_macro = \"deny\"";
        assert_eq!(
            locations(&package_direction("Cargo.toml", lints)),
            ["Cargo.toml:2"]
        );
        assert_eq!(
            package_direction(
                "net/Cargo.toml",
                "trialog-core.workspace = true\ntokio.workspace = true"
            ),
            vec![]
        );
        let log = "trialog-log.workspace = true";
        assert_eq!(package_direction("core/group/Cargo.toml", log).len(), 1);
        assert_eq!(package_direction("core/quorum/Cargo.toml", log), vec![]);
    }

    #[test]
    fn the_top_level_is_fixed() {
        let complete: BTreeSet<String> = [
            "Cargo.toml",
            "Cargo.lock",
            "LICENSE",
            "README.md",
            "ARCHITECTURE.md",
            "docs",
            "core",
            "sim",
            "net",
            "bin",
            "tests",
            ".ci",
        ]
        .map(String::from)
        .into();
        assert_eq!(layout(&complete), vec![]);
        let mut more = complete.clone();
        more.insert("scripts".into());
        assert_eq!(locations(&layout(&more)), ["scripts"]);
        let mut less = complete;
        less.remove("sim");
        assert_eq!(locations(&layout(&less)), ["sim"]);
    }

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
            ("use std::{fmt, os::unix::net};", "core/src/a.rs"),
            ("fn f() { std::env::args() }", "sim/src/a.rs"),
            ("mod dev;", "bin/src/main.rs"),
            ("mod admin;", "core/group/src/lib.rs"),
            ("use std::fs;", "core/log/src/a.rs"),
        ] {
            assert_eq!(deterministic_crate(path, bad).len(), 1, "{bad}");
        }
        let good = "#[allow(clippy::all_fine)]\nuse std::{fmt, io::Read};\n// std::env";
        assert_eq!(deterministic_crate("core/src/a.rs", good), vec![]);
        assert_eq!(
            deterministic_crate("net/src/lib.rs", "use std::net::TcpStream;"),
            vec![]
        );
    }

    #[test]
    fn files_have_a_header_and_no_stub() {
        assert_eq!(finished("core/src/a.rs", "//! Owns a.\nfn f() {}"), vec![]);
        assert_eq!(
            finished("core/src/a.rs", "#![cfg(unix)]\n//! Owns a.\n"),
            vec![]
        );
        assert_eq!(finished("core/src/a.rs", "fn f() {}").len(), 1);
        let stub = [
            "//! Owns a.\nfn f() { to",
            "do!() }\n#[ig",
            "nore]\nfn g() {}",
        ]
        .concat();
        assert_eq!(
            locations(&finished("core/src/a.rs", &stub)),
            ["core/src/a.rs:2", "core/src/a.rs:3"]
        );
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
        assert_eq!(restricted_words("sim/base/src/machine.rs", broken), vec![]);
        let float = "struct S { mean: f64 }";
        assert_eq!(restricted_words("sim/src/a.rs", float).len(), 1);
        assert_eq!(restricted_words("bin/src/a.rs", float), vec![]);
        let test = format!("#[cfg(test)]\nmod tests {{ {float} }}");
        assert_eq!(restricted_words("sim/src/a.rs", &test), vec![]);
    }

    #[test]
    fn unused_public_items_are_found() {
        let sources = |user: &str| {
            let file = "pub const fn one() {}\n/// [`two`]\npub(crate) struct two;";
            [("a.rs", file), ("b.rs", user)].map(|(path, text)| (path.to_owned(), text.to_owned()))
        };
        assert_eq!(used(&sources("fn f() { one(); two }")), vec![]);
        assert_eq!(
            locations(&used(&sources("fn f() { one() } // two"))),
            ["a.rs:3"]
        );
        assert_eq!(locations(&used(&sources("fn f() { two }"))), ["a.rs:1"]);
    }

    #[test]
    fn texts_are_portable() {
        let documents = BTreeSet::from([
            "README.md".to_owned(),
            "core/wire/schema/README.md".to_owned(),
        ]);
        let portable = |text: &str| portable("a.rs", text, &documents).len();
        let home = ["", "home", "me", "x"].join("/");
        assert_eq!(portable(&format!("// see {home}")), 1);
        assert_eq!(portable(&format!("open(\"{home}\")")), 1);
        assert_eq!(
            portable("// see the network, src/work/ pure jobs, a / b, \"/x\""),
            0
        );
        assert_eq!(portable("/dev/fuse /data/0"), 0);
        assert_eq!(
            portable(&format!(
                "concat!(env!(\"CARGO_MANIFEST_DIR\"),\n\"{home}\")"
            )),
            0
        );
        assert_eq!(portable(&["https", "//packages.example/x"].join(":")), 1);
        assert_eq!(portable("PLAINTEXT://localhost:9092"), 0);
        assert_eq!(portable("see README.md and schema/README.md"), 0);
        assert_eq!(portable(&["see PLAN", "md"].join(".")), 1);
    }
}
