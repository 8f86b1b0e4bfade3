//! Which names a pattern or a selection has.

use super::{Names, Pattern, Selection};

fn pattern(text: &str) -> Pattern {
    text.parse().unwrap()
}

#[test]
fn a_pattern_matches_entire_names() {
    for (text, name, is_match) in [
        ("orders", "orders", true),
        ("orders", "orders-eu", false),
        ("orders", "old-orders", false),
        ("orders", "orders\n", false),
        ("orders", "Orders", false),
        ("orders|payments", "payments", true),
        ("orders|payments", "orders-eu", false),
        ("orders|payments", "old-payments", false),
        ("orders|orders-eu", "orders-eu", true),
        ("^orders$", "orders", true),
        (r"(?i)orders-\d+", "Orders-12", true),
        ("", "orders", false),
        // A group id can have any character.
        ("zürich-.*", "zürich-süd", true),
    ] {
        assert_eq!(pattern(text).matches(name), is_match, "{text} on {name:?}");
    }
}

#[test]
fn an_invalid_expression_is_rejected_even_if_a_group_would_balance_it() {
    for text in ["*", "(orders", "[a-", "orders\\", "orders)|(payments"] {
        assert!(text.parse::<Pattern>().is_err(), "{text}");
    }
}

#[test]
fn a_selection_has_the_included_names_or_all_without_the_excluded_ones() {
    let names = ["orders", "orders-test", "payments", "logs"];
    let mut selection = Selection::default();
    assert_eq!(names.map(|name| selection.has(name)), [true; 4]);
    selection.exclude = vec![pattern(".*-test")];
    assert_eq!(
        names.map(|name| selection.has(name)),
        [true, false, true, true]
    );
    selection.include = vec![pattern("orders.*"), pattern("payments")];
    assert_eq!(
        names.map(|name| selection.has(name)),
        [true, false, true, false]
    );
}

#[test]
fn only_spelt_out_patterns_are_names() {
    let selection = Selection {
        include: vec![pattern(r"a|b\.c|d.e|old"), pattern("f.*")],
        exclude: vec![pattern("old")],
    };
    assert_eq!(selection.names(), ["a", "b.c", "d.e"]);
}

#[test]
fn the_candidates_are_the_names_and_prefixes_that_may_be_selected() {
    let acls = vec![
        Names::Prefixed("app-secret-".to_owned()),
        Names::Prefixed("old-".to_owned()),
        Names::Exactly("payroll".to_owned()),
    ];
    for (include, expected) in [
        (None, ".* app-secret-.* payroll"),
        (Some(".*-eu"), ".* app-secret-.*"),
        (Some("app-.+|old-.*"), "app-.* app-secret-.*"),
        (Some(r"^a.b$|c\.d|e-(eu|us)"), "a.b c.d e-eu e-us"),
    ] {
        let selection = Selection {
            include: Vec::from_iter(include.map(pattern)),
            exclude: vec![pattern("old-.*")],
        };
        let candidates = selection.candidates(acls.clone());
        let texts = Vec::from_iter(candidates.iter().map(Names::to_string));
        assert_eq!(texts.join(" "), expected, "{include:?}");
    }
}
