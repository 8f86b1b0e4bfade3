//! A violation says what was expected and what was found in words, never as a `Debug` dump.
//!
//! Text has no types. So the simulator may use `{:?}` only for the names in [`PLAIN`], and passes
//! any other value to `text::plain`, which the compiler rejects for a struct, enum, tuple or map.

use super::code::{at_depth_zero, closing, code_only, is_word, line_of};
use super::{Complaint, complaint};

/// What has one of these names is a list of broker ids, a string to quote, an API or an error code.
const PLAIN: &[&str] = &[
    "adding_replicas",
    "api",
    "elr",
    "error_code",
    "isr",
    "last_known_elr",
    "name",
    "rack",
    "removing_replicas",
    "replicas",
];

/// These calls add to a trace, or report a bug of the simulator itself.
const OTHER_CALLS: &[&str] = &[
    "assert",
    "assert_eq",
    "emit_io",
    "emit_phase",
    "note",
    "note_io",
    "panic",
    "trace",
    "unreachable",
];

/// These report no violation, or turn the `Debug` text into words.
const OTHER_PATHS: &[&str] = &[
    "sim/base/src/difference.rs",
    "sim/base/src/disk/conformance",
    "sim/base/src/hash.rs",
    "sim/base/src/objects.rs",
    "sim/base/src/text.rs",
    "sim/chaos/src/faults/",
    "sim/env/src/plan/",
    "sim/harness/src/coordinator/brief.rs",
    "sim/model/src/coverage.rs",
    "sim/replication/src/setup.rs",
    "sim/scheduler/src/device.rs",
    "sim/scheduler/src/flow.rs",
    "sim/src/plan/",
    "sim/src/world/scenario/",
    "sim/trace/",
    "sim/tracer/",
];

/// The simulator formats no value of an unknown type with `Debug`, other than for a trace or a panic.
pub fn violations_in_words(path: &str, source: &str) -> Vec<Complaint> {
    let is_test = path.contains("/tests/") || path.ends_with("tests.rs");
    let is_other = OTHER_PATHS.iter().any(|other| path.starts_with(other));
    if !path.starts_with("sim/") || !path.contains("/src/") || is_test || is_other {
        return Vec::new();
    }
    // With one byte for each character, a position is the same in the source and in its code.
    let source = source.replace(|c: char| !c.is_ascii(), " ");
    let source = &source[..source.find("\nmod tests {").unwrap_or(source.len())];
    let code = code_only(source);
    let placeholders = source.match_indices("?}").map(|(at, _)| at);
    let message = "say it in words: use `Display` or `text::plain` instead of `{:?}`";
    placeholders
        .filter(|at| is_dump(source, &code, *at))
        .map(|at| complaint(format!("{path}:{}", line_of(source, at)), message))
        .collect()
}

/// Whether the `?}` at `at` ends a placeholder that could dump a value into a violation.
fn is_dump(source: &str, code: &str, at: usize) -> bool {
    let line = source[..at].rsplit('\n').next().unwrap_or_default();
    let placeholder = line.rsplit('{').next().unwrap_or_default();
    let (calls, is_comment) = (open_calls(code, at), line.trim_start().starts_with("//"));
    let (Some((argument, _)), Some(&call)) = (placeholder.split_once(':'), calls.last()) else {
        return false;
    };
    let is_other = |open: &usize| OTHER_CALLS.contains(&last_word(&code[..*open]));
    if is_comment || code[at..].starts_with('?') || calls.iter().any(is_other) {
        return false;
    }
    if argument.is_empty() {
        source[call..at + 2].matches("{:?}").count().max(1) > plain_arguments(&code[call..])
    } else {
        !PLAIN.contains(&argument)
    }
}

/// The positions of the parentheses that are open at `at`, the outermost first.
fn open_calls(code: &str, at: usize) -> Vec<usize> {
    let mut open = Vec::new();
    for (index, byte) in code[..at].bytes().enumerate() {
        match byte {
            b'(' => open.push(index),
            b')' => _ = open.pop(),
            _ => {}
        }
    }
    open
}

/// How many arguments of the list that `call` starts with end in a name of [`PLAIN`].
fn plain_arguments(call: &str) -> usize {
    let (mut rest, mut count) = (&call[1..closing(call).unwrap_or(1)], 0);
    while !rest.is_empty() {
        let end = at_depth_zero(rest, ",").unwrap_or(rest.len());
        count += usize::from(PLAIN.contains(&last_word(&rest[..end])));
        rest = rest.get(end + 1..).unwrap_or_default();
    }
    count
}

fn last_word(code: &str) -> &str {
    let code = code.trim_end().trim_end_matches('!');
    code.rsplit(|c| !is_word(c)).next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(path: &str, body: &str) -> usize {
        violations_in_words(path, &format!("// → {{a:?}}\nfn f() {{ {body} }}")).len()
    }

    #[test]
    fn a_dump_is_rejected() {
        for body in [
            r#"Err(format!("found {state:?}"))"#,
            r#"require!(a, Lost, "found {:#?}", b.state);"#,
            r#"ensure!(a, "{:?} of {:?}", b.isr, b.ends());"#,
            r#"note(a); write!(f, "{isr:?} in {state:.9?}")"#,
        ] {
            assert_eq!(count("sim/check/src/a.rs", body), 1, "{body}");
            assert_eq!(count("sim/trace/src/a.rs", body), 0, "{body}");
        }
    }

    #[test]
    fn plain_values_traces_and_panics_are_accepted() {
        for body in [
            r#"format!("{isr:?} of {:?}, {}", b.replicas, plain(&end))"#,
            r#"self.note(format_args!("sends {request:?}"));"#,
            r#"panic!("{state:?}")"#,
            "g(Some { a: b?})",
        ] {
            assert_eq!(count("sim/check/src/a.rs", body), 0, "{body}");
        }
    }
}
