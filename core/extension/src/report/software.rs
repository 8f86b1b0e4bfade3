//! Lets `trialog status` distinguish this broker from one of Apache Kafka, which has the same APIs.
//! It reveals nothing else, so it needs no permission.

use super::{Report, Right, Spec, Subject};

const NAME: &str = "trialog";

/// A broker that has this report runs Trialog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SoftwareReport;

impl Report for SoftwareReport {
    const SPEC: Spec = Spec {
        key: "trialog.software",
        subject: Subject::Broker,
        right: Right::None,
        since: "0.8.0",
        purpose: "That the broker runs Trialog",
    };

    fn encode(&self) -> String {
        NAME.to_owned()
    }

    fn decode(text: &str) -> Option<SoftwareReport> {
        text.lines().eq([NAME]).then_some(SoftwareReport)
    }
}
