//! Log directories by the names that they have on the disk.
//!
//! Java takes a properties file for Latin-1. So a directory that Apache Kafka made for `/data/größe`, saved in UTF-8, has two characters for each
//! letter beyond ASCII, and is found by that name here, too.

use std::path::{Path, PathBuf};

/// The properties that name log directories.
pub const NAMES: &[&str] = &[
    "log.dirs",
    "log.dir",
    "metadata.log.dir",
    "cordoned.log.dirs",
];

/// The list of directories `ours`, with each as it is on the disk: `kafkas` is the same list as Apache Kafka reads it.
///
/// # Errors
/// Both directories exist: what to write to name either.
pub fn on_disk(ours: &str, kafkas: &str) -> Result<String, String> {
    let pairs = ours.split(',').zip(kafkas.split(','));
    let names = pairs.map(|(ours, kafkas)| {
        let (ours, kafkas) = (ours.trim(), kafkas.trim_matches(' '));
        match (exists(ours), exists(kafkas)) {
            (true, true) if ours != kafkas => Err(format!(
                "both {ours} and the directory that Apache Kafka creates for this name (read as ISO 8859-1) exist. Write {} for the first, or {} for the second",
                escaped(ours),
                escaped(kafkas)
            )),
            // A name that ends in a blank beyond ASCII would lose it.
            (false, true) if kafkas.ends_with(char::is_whitespace) => Ok(format!("{kafkas}/")),
            (false, true) => Ok(kafkas.to_owned()),
            _ => Ok(ours.to_owned()),
        }
    });
    Ok(names.collect::<Result<Vec<_>, _>>()?.join(","))
}

/// The text that Java makes of one in UTF-8.
pub fn as_latin_1(text: &str) -> String {
    text.bytes().map(char::from).collect()
}

/// The list without the directories that stand in it before, by this name or another, and a sentence for each.
pub fn once_each(list: &str) -> (String, Vec<String>) {
    let (mut kept, mut notes) = (Vec::<(&str, PathBuf)>::new(), Vec::new());
    for name in list.split(',').map(str::trim) {
        let resolved = resolve(name);
        match kept.iter().find(|(_, other)| *other == resolved) {
            Some((first, _)) if *first != name => notes.push(format!(
                "{first} and {name} are the same directory: it is used once"
            )),
            Some(_) => {}
            None => kept.push((name, resolved)),
        }
    }
    let kept: Vec<&str> = kept.iter().map(|(name, _)| *name).collect();
    (kept.join(","), notes)
}

/// The name in `list` of the directory `name`, if it is there.
pub fn name_in<'a>(list: &'a str, name: &str) -> Option<&'a str> {
    let target = resolve(name.trim());
    let mut names = list.split(',').map(str::trim);
    names.find(|name| resolve(name) == target)
}

/// The absolute path of a directory, with symbolic links resolved.
fn resolve(name: &str) -> PathBuf {
    let path = Path::new(name);
    let there = path.canonicalize().or_else(|_| std::path::absolute(path));
    there.unwrap_or_else(|_| path.to_owned())
}

fn exists(name: &str) -> bool {
    !name.is_empty() && Path::new(name).exists()
}

/// As either broker reads it, whatever the file's encoding is.
fn escaped(name: &str) -> String {
    let mut units = [0; 2];
    let escape = |c: char| match c.is_ascii() {
        true => c.to_string(),
        false => {
            let units = c.encode_utf16(&mut units).iter();
            units.map(|unit| format!("\\u{unit:04x}")).collect()
        }
    };
    name.chars().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use trialog_base::config::properties;

    use super::*;

    #[test]
    fn the_existing_directory_is_used_and_two_are_rejected() {
        for letters in ["größe", "voilà"] {
            let home = tempfile::tempdir().expect("a directory");
            let home = home.path().display();
            let ours = format!("{home}/{letters}");
            let kafkas = as_latin_1(&ours);
            let found = |list: &str| on_disk(list, &as_latin_1(list));
            assert_eq!(found(&ours), Ok(ours.clone()), "none is there");
            fs::create_dir(&kafkas).expect("made");
            let list = format!("{home}, {ours}");
            let name = found(&list).expect("one is there");
            let name = name.split(',').nth(1).expect("two").trim();
            assert!(Path::new(name).exists(), "{name:?}");
            fs::create_dir(&ours).expect("made");
            let message = found(&ours).expect_err("both are there");
            // Each of the two names can be written.
            let names = message.split(' ').filter(|word| word.contains("\\u"));
            let names = names.map(|name| {
                let read = properties::read(&format!("a={name}")).expect("well-formed");
                read["a"].clone()
            });
            assert_eq!(names.collect::<Vec<_>>(), [ours, kafkas]);
        }
    }

    #[test]
    fn one_directory_by_two_names_is_used_once() {
        let home = tempfile::tempdir().expect("a directory");
        let home = home.path().display().to_string();
        fs::create_dir(format!("{home}/d")).expect("made");
        std::os::unix::fs::symlink("d", format!("{home}/link")).expect("made");
        let list = format!("{home}/d,{home}/d/, {home}/link,{home}/e,{home}/e/,{home}/d");
        let (kept, notes) = once_each(&list);
        assert_eq!(kept, format!("{home}/d,{home}/e"));
        assert_eq!(notes.len(), 3, "{notes:?}");
        let link = format!("{home}/link");
        assert_eq!(name_in(&kept, &link), Some(&*format!("{home}/d")));
        assert_eq!(name_in(&kept, "/"), None);
    }
}
