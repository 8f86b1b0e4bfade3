//! A mutant is never a part of a real rule: the core names one only in a `mutate!` statement.

use super::code::{at_depth_zero, closing, code_only, line_of, words};
use super::{Complaint, complaint, is_core_source};

/// These files define and list the mutants.
const DEFINITIONS: &[&str] = &["core/base/src/mutant", "core/src/catalog.rs"];

/// Every mutant is the second argument of a `mutate!`, and that call is a statement of its own.
pub fn mutants_apart(path: &str, source: &str) -> Vec<Complaint> {
    let is_test = path.contains("/tests/") || path.ends_with("tests.rs");
    if !is_core_source(path) || is_test || DEFINITIONS.iter().any(|file| path.starts_with(file)) {
        return Vec::new();
    }
    let code = code_only(source);
    let code = &code[..code.find("\nmod tests {").unwrap_or(code.len())];
    let calls = words(code, "mutate").into_iter();
    let permitted = Vec::from_iter(calls.filter_map(|at| mutant_of_statement(code, at)));
    let mut uses = words(code, "Mutant");
    uses.retain(|at| code[*at..].starts_with("Mutant::") && !permitted.contains(at));
    uses.extend(words(code, "is_any_enabled"));
    let message = "state the real rule first, and break it in a `mutate!` statement beside it";
    let locations = uses
        .iter()
        .map(|at| format!("{path}:{}", line_of(code, *at)));
    Vec::from_iter(locations.map(|location| complaint(location, message)))
}

/// The position of the mutant, if a `mutate!` statement begins at `at`.
fn mutant_of_statement(code: &str, at: usize) -> Option<usize> {
    let call = code[at..].strip_prefix("mutate!")?;
    let end = closing(call)?;
    if !code[..at].trim_end().ends_with([';', '{', '}']) || !call[end..].starts_with(");") {
        return None;
    }
    let comma = at_depth_zero(&call[1..], ",")?;
    Some(code.len() - call.len() + comma + call[comma..end].find("Mutant::")?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(body: &str) -> usize {
        let source = format!("#[cfg(test)]\nmod tests;\nuse crate::Mutant;\nfn f() {{ {body} }}");
        mutants_apart("core/log/src/a.rs", &source).len()
    }

    #[test]
    fn a_statement_of_its_own_is_accepted() {
        assert_eq!(count("mutate!(cx.mutants, Mutant::A => return);"), 0);
        assert_eq!(
            count("g(); mutate!(m, log::Mutant::A if b => let a = 1);"),
            0
        );
    }

    #[test]
    fn any_other_use_is_rejected() {
        for body in [
            "if a && !m.reach(Mutant::A) {}",
            "let rule = Mutant::A;",
            "let a = mutate!(m, Mutant::A => g());",
            "mutate!(m, Mutant::A if m.reach(Mutant::B) => return);",
            "if m.is_any_enabled() {}",
        ] {
            assert_eq!(count(body), 1, "{body}");
        }
    }
}
