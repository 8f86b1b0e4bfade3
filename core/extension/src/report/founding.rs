//! Lets a backup tell its cluster from one that was formatted again with the same cluster id.
//! Like that id, the report needs no permission.

use super::{Report, Right, Spec, Subject};

const NONE: &str = "none";

/// The founding id. A cluster that Kafka or a release before 0.9.0 has founded never gets one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundingReport(pub Option<String>);

impl Report for FoundingReport {
    const SPEC: Spec = Spec {
        key: "trialog.founding.id",
        subject: Subject::Broker,
        right: Right::None,
        since: "0.9.0",
        purpose: "The id that distinguishes a cluster from one that was formatted again, for backups",
    };

    fn encode(&self) -> String {
        self.0.as_deref().unwrap_or(NONE).to_owned()
    }

    fn decode(text: &str) -> Option<FoundingReport> {
        let line = text.lines().next()?;
        Some(FoundingReport((line != NONE).then(|| line.to_owned())))
    }
}
