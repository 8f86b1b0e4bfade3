//! Names the first field in which two values of any type differ, so that a violation need not print both.

use std::fmt::Debug;

/// Such as "`topics[1].name` should be "a" but is "b"". The values must differ.
#[must_use]
pub fn first_difference(expected: &dyn Debug, found: &dyn Debug) -> String {
    let (expected, found) = (leaves(expected), leaves(found));
    let common = expected
        .iter()
        .zip(&found)
        .take_while(|(a, b)| a == b)
        .count();
    let name = |path: &str| match path.trim_start_matches('.') {
        "" => "the value".to_owned(),
        path => format!("`{path}`"),
    };
    let has = |leaves: &[Leaf], path: &str| leaves.iter().any(|leaf| leaf.0 == path);
    match (expected.get(common), found.get(common)) {
        (Some((path, value)), Some((other_path, other))) if path == other_path => {
            format!("{} should be {value} but is {other}", name(path))
        }
        (Some((path, value)), _) if !has(&found, path) => {
            format!("{} should be {value} but is absent", name(path))
        }
        (_, Some((path, value))) => format!("{} should be absent but is {value}", name(path)),
        (_, None) => "the values differ in a hidden field".to_owned(),
    }
}

/// The path of a number, a string, a variant or an empty list, and its text.
type Leaf = (String, String);

fn leaves(value: &dyn Debug) -> Vec<Leaf> {
    // The alternate format has one field or element on each line.
    let text = format!("{value:#?}");
    let mut leaves = Vec::new();
    // The path of each open value, and the number of its elements so far. A wrapper has no number.
    let mut open: Vec<(String, Option<usize>)> = Vec::new();
    for line in text.lines().map(|line| line.trim().trim_end_matches(',')) {
        if line.starts_with([')', ']', '}']) {
            open.pop();
            continue;
        }
        let is_quoted = line.starts_with('"') || line.starts_with("b\"");
        let separator = if is_quoted { "\": " } else { ": " };
        let field = line.split_once(separator);
        let path = match (open.last_mut(), field) {
            (None, _) => String::new(),
            (Some((path, _)), Some((name, _))) => {
                format!("{path}.{}", name.trim_start_matches('"'))
            }
            (Some((path, None)), None) => path.clone(),
            (Some((path, Some(count))), None) => {
                *count += 1;
                format!("{path}[{}]", *count - 1)
            }
        };
        let value = field.map_or(line, |(_, value)| value);
        if value.ends_with(['(', '[', '{']) {
            let variant = value.trim_end_matches(['(', '[', '{', ' ']);
            if !matches!(variant, "" | "Some") {
                leaves.push((path.clone(), variant.to_owned()));
            }
            open.push((path, (variant != "Some").then_some(0)));
        } else {
            leaves.push((
                path,
                if value == "None" { "none" } else { value }.to_owned(),
            ));
        }
    }
    leaves
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_has_the_path_of_its_field() {
        #[derive(Debug)]
        #[expect(dead_code, reason = "`Debug` reads them")]
        struct Topic {
            name: Option<&'static str>,
            partitions: Vec<i32>,
        }
        let topic = |name, partitions: &[i32]| Topic {
            name,
            partitions: partitions.to_vec(),
        };
        let expected = topic(Some("a"), &[1, 2]);
        for (found, difference) in [
            (topic(None, &[1, 2]), r#"`name` should be "a" but is none"#),
            (
                topic(Some("a"), &[1, 3]),
                "`partitions[1]` should be 2 but is 3",
            ),
            (
                topic(Some("a"), &[1]),
                "`partitions[1]` should be 2 but is absent",
            ),
            (
                topic(Some("a"), &[1, 2, 4]),
                "`partitions[2]` should be absent but is 4",
            ),
        ] {
            assert_eq!(first_difference(&expected, &found), difference);
        }
        assert_eq!(first_difference(&1, &2), "the value should be 1 but is 2");
    }
}
