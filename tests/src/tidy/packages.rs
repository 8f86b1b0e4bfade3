//! The dependencies between packages, and the entries of the repository's root.

use std::collections::{BTreeMap, BTreeSet};

use super::restrictions::BANS;
use super::{Complaint, complaint};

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
    "trialog-sim-machine",
    "trialog-sim-trace",
    "trialog-sim-tracer",
    "trialog-sim-env",
    "trialog-sim-hosted",
];

/// The packages that do I/O. No package of `core` or `sim` uses them, except the testkit.
const DO_IO: &[&str] = &[
    "trialog-client",
    "trialog-cluster",
    "trialog-files",
    "trialog-http",
    "trialog-net",
    "trialog-objects",
    "trialog-platform",
    "trialog-runs",
    "trialog-seeds",
    "trialog-terminal",
    "trialog-tests",
    "trialog-transfer",
    "tokio",
    "madsim",
    "rustix",
    "libc",
    "tempfile",
];

/// The folders of `bin` that use the simulator.
const SIMULATING: &[&str] = &["bin", "bin/chaos", "bin/runs", "bin/seeds", "bin/sim"];

/// The packages that an edit of the node does not rebuild.
const WITHOUT_NODE: &[&str] = &[
    "trialog-client",
    "trialog-cluster",
    "trialog-files",
    "trialog-seeds",
    "trialog-transfer",
];

/// A package has only the dependencies that its layer allows, and its manifest does not disable the clippy bans.
pub fn package_direction(path: &str, manifest: &str) -> Vec<Complaint> {
    let folder = path.trim_end_matches("/Cargo.toml");
    let forbidden = match folder.split('/').next() {
        Some("core") => [DO_IO, &["trialog-sim", "rand"]].concat(),
        Some("sim") if !folder.starts_with("sim/testkit") => DO_IO.to_vec(),
        Some("bin") if SIMULATING.contains(&folder) => vec!["trialog-tests"],
        Some("bin" | "net") => vec!["trialog-sim", "trialog-tests"],
        _ => Vec::new(),
    };
    // These compile in parallel with the log.
    let is_beside_log = ["group", "controller", "machine", "metadata", "quota"]
        .iter()
        .any(|package| path == format!("core/{package}/Cargo.toml"));
    // Applications that use a hosted cluster build without the checkers and the simulated clients.
    let is_hosting = [
        "base", "machine", "trace", "tracer", "env", "hosted", "chaos", "testkit",
    ]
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
        // The integration tests are a target of the command's package.
        let is_for_suite = path == "bin/Cargo.toml" && section == "[dev-dependencies]";
        if (forbidden.contains(&family) && !is_for_suite)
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

/// No package of [`WITHOUT_NODE`] depends on the node, directly or through other packages.
pub fn node_independence(manifests: &[String]) -> Vec<Complaint> {
    let packages = BTreeMap::from_iter(manifests.iter().filter_map(|manifest| {
        let (_, after) = manifest.split_once("\nname = \"")?;
        Some((after.split('"').next()?, manifest.as_str()))
    }));
    let complaints = WITHOUT_NODE.iter().filter_map(|package| {
        let chain = chain_to_node(&packages, package, true)?;
        Some(complaint(
            *package,
            format!("must not depend on the node: {chain}"),
        ))
    });
    complaints.collect()
}

/// The packages through which `package` depends on the node, if it does.
fn chain_to_node(
    packages: &BTreeMap<&str, &str>,
    package: &str,
    with_tests: bool,
) -> Option<String> {
    if package == "trialog-core" {
        return Some(package.to_owned());
    }
    let sections = packages.get(package)?.split("\n[");
    let sections =
        sections.filter(|section| with_tests || !section.starts_with("dev-dependencies"));
    let mut names = sections
        .flat_map(str::lines)
        .filter_map(|line| line.split(['.', ' ']).next());
    let chain = names.find_map(|name| chain_to_node(packages, name, false))?;
    Some(format!("{package} -> {chain}"))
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::locations;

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
        let client = "trialog-client.workspace = true";
        assert_eq!(package_direction("bin/transfer/Cargo.toml", client), []);
        assert_eq!(
            package_direction("bin/transfer/Cargo.toml", checkers).len(),
            1
        );
        assert_eq!(
            package_direction("core/transfer/Cargo.toml", client).len(),
            1
        );
        let log = "trialog-log.workspace = true";
        assert_eq!(package_direction("core/group/Cargo.toml", log).len(), 1);
        assert_eq!(package_direction("core/quorum/Cargo.toml", log), vec![]);
    }

    #[test]
    fn an_indirect_dependency_on_the_node_is_found() {
        let complaints = |section: &str| {
            node_independence(&[
                "[package]\nname = \"trialog-files\"\n[dependencies]\ntrialog-a.workspace = true"
                    .to_owned(),
                format!(
                    "[package]\nname = \"trialog-a\"\n[{section}]\ntrialog-core.workspace = true"
                ),
            ])
        };
        let message = "must not depend on the node: trialog-files -> trialog-a -> trialog-core";
        assert_eq!(
            complaints("dependencies"),
            [complaint("trialog-files", message)]
        );
        assert_eq!(complaints("dev-dependencies"), []);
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
}
