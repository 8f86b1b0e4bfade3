//! Generates a typed key for each row of the property tables in `src/config`, and an accessor on `Config` for each broker property.

// A build script runs on the developer's machine: the lints that keep the core deterministic do not apply.
#![allow(clippy::disallowed_methods, clippy::disallowed_macros)]

use std::path::PathBuf;
use std::{env, fs};

/// `Config` has a handwritten method for each of these, which returns the resolved value.
const RESOLVED: [&str; 6] = [
    "advertised.listeners",
    "listeners",
    "log.dirs",
    "metadata.log.dir",
    "node.id",
    "socket.request.max.bytes",
];

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let (mut keys, mut accessors) = (String::new(), String::new());
    for (table, key_type) in [
        ("broker", "BrokerKey"),
        ("topic", "TopicKey"),
        ("group", "GroupKey"),
    ] {
        let path = format!("src/config/{table}.txt");
        println!("cargo::rerun-if-changed={path}");
        let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
        keys += &format!("/// The keys of the {table} properties.\npub mod {table}_key {{\n");
        let rows = text
            .lines()
            .filter(|line| !line.starts_with('#') && !line.is_empty());
        for (index, row) in rows.enumerate() {
            let (name, stored, returned) =
                parse(row).unwrap_or_else(|| panic!("{path}: invalid row: {row}"));
            let method = name.replace('.', "_");
            let key = method.to_ascii_uppercase();
            keys += &format!(
                "/// `{name}`.\npub const {key}: super::{key_type}<{stored}> = super::Key::new({name:?}, {index});\n"
            );
            if table == "broker" && !RESOLVED.contains(&name) {
                // An inline function is compiled only where it is called.
                accessors += &format!(
                    "/// `{name}`.\n#[inline]\n#[must_use]\npub fn {method}(&self) -> {returned} {{ self.get(broker_key::{key}) }}\n"
                );
            }
        }
        keys += "}\n";
    }
    let path = PathBuf::from(env::var("OUT_DIR").expect("cargo sets it")).join("keys.rs");
    fs::write(&path, format!("{keys}impl Config {{\n{accessors}}}\n"))
        .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
}

/// The name of a row, the type parameter of its key, and the type that a lookup returns.
fn parse(row: &str) -> Option<(&str, String, String)> {
    let mut columns = row.split_ascii_whitespace();
    let (name, kind, default) = (columns.next()?, columns.next()?, columns.next()?);
    let (stored, returned) = match kind {
        "boolean" => ("bool", "bool"),
        "short" | "int" | "long" => ("i64", "i64"),
        "double" => ("super::Double", "Double"),
        "string" | "class" | "password" => ("String", "&str"),
        "list" => ("Vec<String>", "&[String]"),
        _ => return None,
    };
    let full = |inner: &str| match default {
        "null" => format!("Option<{inner}>"),
        _ => inner.to_owned(),
    };
    Some((name, full(stored), full(returned)))
}
