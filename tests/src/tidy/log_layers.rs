//! Imports inside `core/log/src` go down its layers, and form no cycle within a layer.

use std::collections::{BTreeMap, BTreeSet};

use super::code::{code_only, group_heads, is_word, without_tests};
use super::{Complaint, complaint};

/// Top layer first.
const LAYERS: [&str; 11] = [
    "store",
    "directory",
    "partition",
    "disk",
    "cache",
    "batch_list",
    "verdict",
    "types",
    "config",
    "instrumentation",
    // The package `trialog-log-format`, which the log re-exports.
    "format",
];

/// Checks the sources of the log, given as paths and contents. Other files are ignored.
pub fn log_layers(sources: &[(String, String)]) -> Vec<Complaint> {
    let mut complaints = Vec::new();
    // The edges join modules that have the same parent.
    let mut edges: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let layer = |name: &str| LAYERS.iter().position(|layer| *layer == name);
    for (path, source) in sources {
        let inside = path
            .strip_prefix("core/log/src/")
            .and_then(|path| path.strip_suffix(".rs"));
        let Some(inside) =
            inside.filter(|inside| *inside != "lib" && !inside.starts_with("tests/"))
        else {
            continue;
        };
        let module: Vec<&str> = inside.trim_end_matches("/mod").split('/').collect();
        if layer(module[0]).is_none() {
            complaints.push(complaint(path, "is in no layer of the log"));
        }
        for target in imports(without_tests(&code_only(source)), &module) {
            let Some(depth) = module.iter().zip(&target).position(|(from, to)| from != to) else {
                continue;
            };
            if depth == 0 && layer(&target[0]) <= layer(module[0]) {
                complaints.push(complaint(
                    path,
                    format!("imports log::{}, which is not a lower layer", target[0]),
                ));
            } else if target[depth].starts_with(char::is_uppercase) {
                complaints.push(complaint(
                    path,
                    format!("imports {} from a parent: name its module", target[depth]),
                ));
            }
            edges
                .entry(module[..=depth].join("/"))
                .or_default()
                .insert(target[..=depth].join("/"));
        }
    }
    while let Some(leaf) = edges
        .iter()
        .find(|(_, targets)| targets.iter().all(|target| !edges.contains_key(target)))
        .map(|(leaf, _)| leaf.clone())
    {
        edges.remove(&leaf);
    }
    complaints.extend(edges.keys().map(|module| {
        complaint(
            format!("core/log/src/{module}"),
            "is in an import cycle, or imports one",
        )
    }));
    complaints
}

/// The paths below `log` that the code of `module` names.
fn imports(code: &str, module: &[&str]) -> Vec<Vec<String>> {
    let mut found = Vec::new();
    let starts = code
        .match_indices("crate::")
        .chain(code.match_indices("super::"));
    for (at, start) in starts.filter(|(at, _)| !code[..*at].ends_with(':')) {
        let parent = if start == "super::" {
            &module[..module.len() - 1]
        } else {
            &[]
        };
        let mut path: Vec<String> = parent.iter().map(ToString::to_string).collect();
        let rest = &code[at + start.len()..];
        let (text, after) =
            rest.split_at(rest.find(|c| !is_word(c) && c != ':').unwrap_or(rest.len()));
        for segment in text.split("::").filter(|segment| !segment.is_empty()) {
            match segment {
                "super" => drop(path.pop()),
                _ => path.push(segment.to_owned()),
            }
        }
        match after.strip_prefix('{') {
            Some(group) => found.extend(
                group_heads(group)
                    .into_iter()
                    .map(|head| [path.clone(), vec![head]].concat()),
            ),
            None => found.push(path),
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upward_imports_and_cycles_are_found() {
        let count = |first: &str, second: &str| {
            let sources = [("a", first), ("b", second)]
                .map(|(name, code)| (format!("core/log/src/disk/{name}.rs"), code.to_owned()));
            log_layers(&sources).len()
        };
        assert_eq!(
            count("use super::b::B;", "use crate::{format, types::T};"),
            0
        );
        assert_eq!(count("use super::super::store::LogStore;", ""), 1);
        assert_eq!(count("use crate::LogStore;", ""), 1);
        assert_eq!(count("use super::b::B;", "use crate::disk::a::A;"), 2);
    }
}
