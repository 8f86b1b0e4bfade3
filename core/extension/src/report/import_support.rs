//! Lets a mirror or a restore see that a broker can import, before it creates a topic there.

use super::{Report, Right, Spec, Subject};

/// A broker that has this report can import.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImportSupport;

impl Report for ImportSupport {
    const SPEC: Spec = Spec {
        key: "trialog.imports.version",
        subject: Subject::Broker,
        right: Right::DescribeConfigs,
        since: "0.6.0",
        purpose: "That the broker accepts imports, for mirrors and restores",
    };

    fn encode(&self) -> String {
        "1".to_owned()
    }

    fn decode(_: &str) -> Option<ImportSupport> {
        Some(ImportSupport)
    }
}
