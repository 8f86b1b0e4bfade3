//! Kafka's names for the levels of `metadata.version`, as `--release-version` takes them.

use trialog_metadata::features::METADATA_VERSION_MIN;

/// Each release and its last level. Its `IV0` is the level after the previous release's last.
const RELEASES: [(&str, i16); 13] = [
    ("3.2", 3),
    ("3.3", 7),
    ("3.4", 8),
    ("3.5", 11),
    ("3.6", 14),
    ("3.7", 19),
    ("3.8", 20),
    ("3.9", 21),
    ("4.0", 25),
    ("4.1", 27),
    ("4.2", 29),
    ("4.3", 30),
    ("4.4", 33),
];

/// The level of a name such as `4.0-IV2`. `4.0` and `4.0.1` stand for the last level of that release.
pub fn level(text: &str) -> Result<i16, String> {
    let name = text
        .match_indices('.')
        .nth(1)
        .map_or(text, |(dot, _)| &text[..dot]);
    let find = |(&(_, previous), &(release, last)): (&(&str, i16), &(&str, i16))| {
        let first = previous + 1;
        match name == release {
            true => Some(last),
            false => (first..=last).find(|level| name == format!("{release}-IV{}", level - first)),
        }
    };
    let found = RELEASES.iter().zip(&RELEASES[1..]).find_map(find);
    let (newest, _) = RELEASES[RELEASES.len() - 1];
    found
        .filter(|level| *level >= METADATA_VERSION_MIN)
        .ok_or(format!(
            "expected a Kafka release from 3.3 to {newest}, such as 4.0 or 4.0-IV2"
        ))
}

#[cfg(test)]
mod tests {
    use trialog_metadata::features::METADATA_VERSION_MAX;

    use super::*;

    #[test]
    fn releases_have_kafkas_levels() {
        for (name, expected) in [
            ("3.3", 7),
            ("3.3-IV3", 7),
            ("3.7-IV2", 17),
            ("3.9.1", 21),
            ("4.0-IV0", 22),
            ("4.0", 25),
        ] {
            assert_eq!(level(name), Ok(expected), "{name}");
        }
        assert_eq!(RELEASES[RELEASES.len() - 1].1, METADATA_VERSION_MAX);
        for name in ["", "3.2", "3.3-IV2", "4", "4.0-IV4", "4.0-iv0", "25", "9.9"] {
            assert!(level(name).is_err(), "{name}");
        }
    }
}
