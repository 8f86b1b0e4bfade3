//! The report from which `trialog status` learns what a broker's properties file omits.

use super::{Report, Right, Spec, Subject};

/// One line for each omission, in sentences for the operator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OmissionReport(pub Vec<String>);

impl Report for OmissionReport {
    const SPEC: Spec = Spec {
        key: "trialog.omission.report",
        subject: Subject::Broker,
        right: Right::DescribeConfigs,
        since: "0.9.0",
        purpose: "The settings of other nodes that the broker's file omits, for `trialog status`",
    };

    fn encode(&self) -> String {
        self.0.join("\n")
    }

    fn decode(text: &str) -> Option<OmissionReport> {
        Some(OmissionReport(text.lines().map(str::to_owned).collect()))
    }
}
