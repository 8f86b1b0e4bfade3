//! The saved plans of `sim/examples/chaos/dependencies`, against PostgreSQL and an HTTP service.

use serde_json::Value;

use super::chaos_shapes::shell;

/// The result of one run of the example's plan, and all output.
fn replay(example: &str, variant: &str) -> (Value, String) {
    let home = tempfile::tempdir().expect("a directory");
    let script = format!(
        r#"PATH=$1/.cache/postgresql/bin:$PATH examples=$1/sim/examples/chaos/dependencies
        "$examples/with-services" "$examples/run" {example} {variant} --json --repeat 1 \
            --plan "$examples/plans/{example}.json""#
    );
    let (_, out) = shell(home.path(), &script);
    let result = out.lines().next().map(serde_json::from_str);
    let result = result.and_then(Result::ok);
    (result.unwrap_or_else(|| panic!("{out}")), out)
}

/// The runs mostly wait, so both forms of the example run at once.
fn check_plan(example: &str, kind: &str, cause: &str) {
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let (result, out) = replay(example, "fixed");
            assert_eq!(result["verdict"], "passed", "{out}");
        });
        let (result, out) = replay(example, "faulty");
        let finding = &result["findings"][0];
        assert!(
            result["verdict"] == "violated" && finding["kind"] == kind && finding["cause"] == cause,
            "{out}"
        );
    });
}

#[test]
#[ignore = "needs postgresql"]
fn a_retried_charge_passes_its_plan_only_with_an_idempotency_key() {
    check_plan("charges", "repeated", "retried-call");
}

#[test]
#[ignore = "needs postgresql"]
fn an_inbox_passes_its_plan_only_in_the_transaction_of_its_result() {
    check_plan("invoices", "missing", "skipped-redelivery");
}
