//! The transaction fuzzer reaches the rules of the transaction model, and the model notices when a node breaks one.

use trialog_core::mutant::{self, Mutant};
use trialog_sim::{Invariant, Template, run_plan};

const PLAN: &str = r#"{
    "duration": "15s",
    "topics": [{ "partitions": 1 }],
    "clients": {
        "producers": [{ "interval": "1s" }],
        "pipelines": [{ "compacted": false, "members": [{ "role": "fuzzer", "interval": "150ms" }] }]
    },
    "faults": []
}"#;

fn violated(seed: u64, mutant: Option<Mutant>) -> Option<Invariant> {
    let template = Template {
        document: PLAN.parse().expect("JSON"),
        mutant,
        ..Template::default()
    };
    let report = run_plan(&template.draw(seed).expect("a valid plan"));
    report.violation.map(|violation| violation.invariant)
}

#[test]
fn a_fuzzer_alone_finds_broken_transaction_rules() {
    assert_eq!(violated(1, None), None);
    for (name, invariant) in [
        ("StabilizeBeforeMarkerCommit", Invariant::Atomicity),
        ("IgnoreInterleavedTransactions", Invariant::Atomicity),
        ("AcceptStaleMarkerEpoch", Invariant::Fencing),
        ("AcceptOppositeEndTxn", Invariant::TransactionModel),
        ("HalveTransactionDeadlines", Invariant::TransactionModel),
        ("VerifyAnyPartition", Invariant::TransactionModel),
        ("IgnoreTransactionalMember", Invariant::GroupModel),
    ] {
        let found = (1..=20).find_map(|seed| violated(seed, Some(mutant::named(name))));
        assert_eq!(found, Some(invariant), "{name}");
    }
}
