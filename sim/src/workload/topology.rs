//! The racks of a cluster's brokers, and how soon leaders are rebalanced and ISRs shrink.

use std::collections::BTreeMap;

use crate::choice::{Choices, Subsystem};
use crate::hash::subject;

/// The properties of each node: `common`, and those that this module draws.
pub fn node_properties(
    choices: &mut Choices,
    common: &BTreeMap<String, String>,
    nodes: usize,
) -> Vec<BTreeMap<String, String>> {
    let mut all = vec![common.clone(); nodes];
    if nodes == 1 {
        return all;
    }
    let racks = choices.pick(&[0, 2, 2, 3], Subsystem::Workload, subject("racks"));
    // The default interval of five minutes outlasts a run.
    let rebalances = choices.pick(
        &[None, None, Some(true), Some(false)],
        Subsystem::Workload,
        subject("rebalance"),
    );
    // With the default lag time, the controller fences a broker before any leader would shrink its ISR.
    let shrinks_early = choices.below(4, Subsystem::Workload, subject("lag")) == 0;
    for (index, properties) in all.iter_mut().enumerate() {
        if shrinks_early {
            properties
                .entry("replica.lag.time.max.ms".to_owned())
                .or_insert("2000".to_owned());
        }
        if racks > 0 {
            properties.insert("broker.rack".to_owned(), format!("rack-{}", index % racks));
        }
        if let Some(enabled) = rebalances {
            properties.insert(
                "auto.leader.rebalance.enable".to_owned(),
                enabled.to_string(),
            );
            properties.insert(
                "leader.imbalance.check.interval.seconds".to_owned(),
                "7".to_owned(),
            );
        }
    }
    all
}
