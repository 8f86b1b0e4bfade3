//! The modules of a layered package import only from lower layers.

use super::code::{code_only, group_heads, is_word, line_of, without_tests, word_at};
use super::{Complaint, complaint};

/// The packages and directories whose modules are layers, top layer first. A module imports only from lower layers. Cargo orders the packages.
const LAYERS: &[(&str, &[&[&str]])] = &[
    (
        "core/src/",
        &[
            &["node", "catalog"],
            &["clock"],
            &["api"],
            &["broker"],
            &[
                "broker_monitor",
                "controller_client",
                "coordinators",
                "leader_offsets",
            ],
            &["instrumentation"],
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
                "reservations",
            ],
            &["work", "acl", "instrumentation"],
            &[
                "chunk",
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
            &["derived"],
            &["medium", "faults", "invariant", "names"],
            &["disk", "hardware", "old_offsets", "subject"],
            &["hash", "damage"],
            &["net"],
            &[
                "choice",
                "clock",
                "difference",
                "ids",
                "limits",
                "members",
                "objects",
                "records",
                "text",
                "users",
                "verdict",
            ],
        ],
    ),
    (
        "sim/src/world/",
        &[&["tests"], &["scenario"], &["actors"], &["host"]],
    ),
    (
        "bin/cluster/src/",
        &[
            &["cluster", "health", "perf", "top"],
            &["status", "tools"],
            &["transfer"],
            &[
                "acl_table",
                "imports",
                "lag",
                "state_topics",
                "stopped_brokers",
            ],
            &["options"],
            &["dev_control"],
        ],
    ),
    (
        "bin/files/src/",
        &[
            &["recover"],
            &["dump", "format"],
            &["metadata_log", "properties"],
            &["meta_properties"],
        ],
    ),
    (
        "bin/transfer/src/",
        &[
            &["mirror", "restore"],
            &["backup"],
            &["target"],
            &["groups", "reader"],
            &["router"],
            &["arrival", "fetch", "hidden", "lanes", "report", "topics"],
        ],
    ),
    (
        "core/transfer/src/",
        &[
            &["mirror", "restore"],
            &["backup"],
            &["blueprint", "cursor", "groups", "import"],
            &["exposure", "fingerprint", "topic"],
            &["run"],
            &["instrumentation", "io", "selection", "stop"],
            // The fixtures for the tests of the other modules.
            &["tests"],
        ],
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn imports_go_down() {
        let count = |path: &str, source: &str| import_direction(path, source).len();
        let path = "core/src/broker/stall.rs";
        assert_eq!(
            count(path, "use crate::{broker::x, instrumentation::{a, b}};"),
            0
        );
        assert_eq!(count(path, "use super::x;\nuse trialog_log::node;"), 0);
        assert_eq!(count(path, "use crate::{instrumentation, api::{a, b}};"), 1);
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
        assert_eq!(count("sim/base/src/net.rs", "use crate::medium::x;"), 1);
        let path = "sim/src/world/host/view.rs";
        assert_eq!(count(path, "use crate::{plan::x, world::RunOptions};"), 0);
        assert_eq!(count(path, "use crate::world::actors::x;"), 1);
        assert_eq!(count(path, "use super::super::actors::x;"), 1);
        assert_eq!(count(path, "use crate::script::x;"), 1);
        let path = "bin/transfer/src/backup/run.rs";
        assert_eq!(count(path, "use crate::{Progress, reader::x};"), 0);
        assert_eq!(count(path, "use crate::{restore::x, target::y};"), 1);
    }
}
