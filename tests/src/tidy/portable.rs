//! Texts mean the same on every machine.

use std::collections::BTreeSet;

use super::code::is_word;
use super::{Complaint, complaint};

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
    // The HTTP interface of `trialog chaos --test-api`.
    "/faults/",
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
