//! The state of tiered storage on one broker, as JSON. A broker without tiered storage has none.

mod binding;
mod check;

use serde_json::{Value, json};
use trialog_wire::ids::Uuid;

use super::{Report, Right, Spec, Subject};

pub use binding::{BindingReport, ObservedClaim, Obstacle, Sample};
pub use check::{CheckReport, MissingSegment};

/// One problem of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreProblem {
    /// What is wrong.
    pub what: String,
    /// The remedy.
    pub to_do: String,
}

impl StoreProblem {
    /// The requests of `node` fail. A user without DescribeConfigs does not get the `url`.
    #[must_use]
    pub fn failing(node: i32, url: Option<&str>) -> StoreProblem {
        let url = url.map(|url| format!(" {url}")).unwrap_or_default();
        StoreProblem {
            what: format!("Node {node} cannot use the object store{url}, or the store is slow."),
            to_do: "The node's log has the cause: the store, the credentials, a damaged segment or __remote_log_metadata. Meanwhile tiered topics grow on the local disks, and reads of their remote records may fail.".to_owned(),
        }
    }
}

/// The state of tiered storage on one broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreReport {
    /// The id of the cluster's store, if this broker may write to it.
    pub store: Option<Uuid>,
    /// The details of the binding.
    pub binding: BindingReport,
    /// Empty if the broker is healthy.
    pub problems: Vec<StoreProblem>,
}

impl Report for StoreReport {
    const SPEC: Spec = Spec {
        key: "trialog.remote.report",
        subject: Subject::Broker,
        right: Right::DescribeConfigs,
        since: "0.5.0",
        purpose: "The object store and its problems, for `trialog status`, `check-store` and `rebind-store`",
    };

    fn encode(&self) -> String {
        let problems = self.problems.iter();
        let problems = problems.map(|problem| json!([problem.what, problem.to_do]));
        let store = self.store.map(|store| store.to_string());
        let binding = self.binding.encode();
        json!({ "store": store, "binding": binding, "problems": Vec::from_iter(problems) })
            .to_string()
    }

    fn decode(text: &str) -> Option<StoreReport> {
        let report: Value = serde_json::from_str(text).ok()?;
        let problems = report["problems"].as_array()?.iter().map(|problem| {
            Some(StoreProblem {
                what: problem[0].as_str()?.to_owned(),
                to_do: problem[1].as_str()?.to_owned(),
            })
        });
        Some(StoreReport {
            store: report["store"].as_str().and_then(|id| id.parse().ok()),
            binding: BindingReport::decode(&report["binding"]),
            problems: problems.collect::<Option<_>>()?,
        })
    }
}
