//! Applies the rules of `trialog_tests::tidy` to the tree, and tests the bans of clippy.toml on code that breaks them.

use std::collections::BTreeSet;
use std::process::Command;
use trialog_tests::fresh;
use trialog_tests::tidy::{self, Complaint};

use super::files::{git_files, read, tree};

fn check(name: &str, complaints: Vec<Complaint>) {
    let lines: Vec<String> = complaints
        .iter()
        .map(|c| format!("{}: {}", c.location, c.message))
        .collect();
    assert!(lines.is_empty(), "{name}:\n{}", lines.join("\n"));
}

fn each_source(name: &str, rule: impl Fn(&str, &str) -> Vec<Complaint>) {
    let sources: Vec<String> = tree()
        .into_iter()
        .filter(|path| path.ends_with(".rs"))
        .collect();
    assert!(
        sources.len() >= 5,
        "only {} sources: the walk is broken",
        sources.len()
    );
    check(
        name,
        sources
            .iter()
            .flat_map(|path| rule(path, &read(path)))
            .collect(),
    );
}

#[test]
fn the_layers_of_the_log_import_downwards_only() {
    let paths = tree()
        .into_iter()
        .filter(|path| path.starts_with("core/log/src/"));
    let sources = Vec::from_iter(paths.map(|path| (path.clone(), read(&path))));
    check("log layers", tidy::log_layers(&sources));
}

#[test]
fn modules_import_downwards_only() {
    each_source("imports", tidy::import_direction);
}

#[test]
fn violations_are_in_words() {
    each_source("violations", tidy::violations_in_words);
}

#[test]
fn packages_depend_downwards_only() {
    let mut manifests = tree();
    manifests.retain(|path| path.ends_with("Cargo.toml"));
    check(
        "packages",
        manifests
            .iter()
            .flat_map(|path| tidy::package_direction(path, &read(path)))
            .collect(),
    );
    let manifests = Vec::from_iter(manifests.iter().map(|path| read(path)));
    check("packages", tidy::node_independence(&manifests));
}

#[test]
#[ignore = "needs git"]
fn the_top_level_is_fixed() {
    let tracked = git_files(&["--cached"]).expect("a git clone");
    let names: BTreeSet<String> = tracked
        .iter()
        .filter_map(|path| path.split('/').next().map(str::to_owned))
        .collect();
    check("layout", tidy::layout(&names));
}

#[test]
fn deterministic_crates_are_safe_and_keep_their_bans() {
    each_source("deterministic crates", tidy::deterministic_crate);
    each_source("restricted words", tidy::restricted_words);
    let of_core = read("core/clippy.toml");
    assert_eq!(of_core, read("sim/clippy.toml"), "one list of bans");
    // Clippy takes the nearest file above a package, so another one would replace the bans.
    let mut lists = tree();
    lists.retain(|path| path.ends_with("clippy.toml"));
    assert_eq!(lists, ["core/clippy.toml", "sim/clippy.toml"]);
}

#[test]
fn public_items_are_used() {
    let sources: Vec<(String, String)> = tree()
        .into_iter()
        .filter(|path| path.ends_with(".rs"))
        .map(|path| (path.clone(), read(&path)))
        .collect();
    check("used", tidy::used(&sources));
}

#[test]
fn mutants_stand_apart_from_the_real_rules() {
    each_source("mutants", tidy::mutants_apart);
}

#[test]
fn private_encodings_have_one_home() {
    each_source("extensions", tidy::extensions_in_one_package);
}

#[test]
fn matches_over_the_boundary_are_closed() {
    each_source("closed enums", tidy::closed_enums);
}

#[test]
fn files_have_a_header_and_ignored_tests_a_reason() {
    each_source("finished", tidy::finished);
}

#[test]
fn schemas_are_formatted() {
    let paths = tree().into_iter().filter(|path| {
        (path.starts_with("core/wire/schema/messages/")
            || path.starts_with("core/wire/schema/records/"))
            && path.ends_with(".txt")
    });
    let checked: Vec<(String, String)> = paths.map(|path| (read(&path), path)).collect();
    assert!(checked.len() > 15, "only {} schemas", checked.len());
    let complaints = checked
        .iter()
        .flat_map(|(text, path)| fresh::fresh(path, text, &fresh::schema(text)));
    check("schemas", complaints.collect());
}

/// Metrics, and any other rule for all responses, depend on a single completion path.
#[test]
fn responses_finish_at_one_call_site() {
    const COMPLETION: &str = "core/src/api/connection/completion.rs";
    let mut sources = tree();
    sources.retain(|path| {
        tidy::is_core_source(path) && path.ends_with(".rs") && !path.contains("/tests")
    });
    let sites = |within: &str, code: &str| {
        let paths = sources
            .iter()
            .filter(|path| path.starts_with(within) && !path.starts_with("core/base/src/peer/"));
        Vec::from_iter(paths.flat_map(|path| vec![path.as_str(); read(path).matches(code).count()]))
    };
    assert_eq!(sites("core/", "Effect::Send {"), [COMPLETION]);
    assert_eq!(sites("core/", "Event::RequestCompleted("), [COMPLETION]);
    // The first is for a frame whose header cannot be decoded.
    assert_eq!(
        sites("core/src/api/connection", ".finish("),
        ["core/src/api/connection.rs", COMPLETION]
    );
}

#[test]
fn the_map_is_fresh() {
    let map = read("ARCHITECTURE.md");
    let (_, core) = map.split_once("\ncore/ ").expect("the core is on the map");
    let (core, _) = core.split_once("\nsim/ ").expect("the simulator follows");
    for path in tree().iter().filter_map(|path| path.strip_prefix("core/")) {
        // A package, or a module of the top package.
        let entry = match path.strip_prefix("src/") {
            Some(inside) => inside
                .split(['/', '.'])
                .next()
                .filter(|module| *module != "lib")
                .map(|module| format!("src/{module}")),
            None => path.strip_suffix("Cargo.toml").map(str::to_owned),
        };
        if let Some(entry) = entry {
            assert!(
                core.contains(&format!("\n  {entry}")),
                "core/{entry} is not on the map"
            );
        }
    }
    let files: BTreeSet<String> = tree().into_iter().collect();
    check("names", fresh::names_on_the_map(&map, &files));
}

#[test]
fn texts_are_portable() {
    let documents: BTreeSet<String> = tree()
        .into_iter()
        .filter(|path| path.ends_with(".md"))
        .collect();
    let texts = tree().into_iter().filter(|path| {
        [
            ".rs",
            ".md",
            ".toml",
            ".xml",
            ".java",
            ".py",
            ".sh",
            ".txt",
            ".properties",
        ]
        .iter()
        .any(|end| path.ends_with(end))
            || path.ends_with("/run")
            || path.ends_with("/fuzz")
    });
    check(
        "portable",
        texts
            .flat_map(|path| tidy::portable(&path, &read(&path), &documents))
            .collect(),
    );
}

/// How to call the banned functions and macros: an argument list, and the paths that take it. Banned types are imported.
const CALLS: &[(&str, &[&str])] = &[
    (
        "()",
        &[
            "std::time::Instant::now",
            "std::time::SystemTime::now",
            "std::thread::current",
            "std::thread::park",
            "std::thread::yield_now",
            "std::thread::available_parallelism",
            "std::env::args",
            "std::env::args_os",
            "std::env::vars",
            "std::env::vars_os",
            "std::env::current_dir",
            "std::env::current_exe",
            "std::env::home_dir",
            "std::env::temp_dir",
            "std::process::abort",
            "std::process::id",
            "std::io::stdin",
            "std::io::stdout",
            "std::io::stderr",
            "rand::rng",
        ],
    ),
    ("::<u8>()", &["std::sync::mpsc::channel", "rand::random"]),
    ("::<u8>(1)", &["std::sync::mpsc::sync_channel"]),
    ("::<u8>(1..2)", &["rand::random_range"]),
    ("::<u8>().next()", &["rand::random_iter"]),
    ("(0.5)", &["rand::random_bool"]),
    ("(1)", &["std::process::exit"]),
    ("(|| ())", &["std::thread::spawn"]),
    ("(|_| ())", &["std::thread::scope"]),
    (
        "(std::time::Duration::ZERO)",
        &["std::thread::sleep", "std::thread::park_timeout"],
    ),
    (
        "(panic!())",
        &[
            "std::time::Instant::elapsed",
            "std::time::SystemTime::elapsed",
        ],
    ),
    (
        "(\"a\")",
        &[
            "std::fs::canonicalize",
            "std::fs::create_dir",
            "std::fs::create_dir_all",
            "std::fs::exists",
            "std::fs::metadata",
            "std::fs::read",
            "std::fs::read_dir",
            "std::fs::read_link",
            "std::fs::read_to_string",
            "std::fs::remove_dir",
            "std::fs::remove_dir_all",
            "std::fs::remove_file",
            "std::fs::symlink_metadata",
            "std::path::absolute",
            "std::env::var",
            "std::env::var_os",
            "std::env::set_current_dir",
            "std::env::remove_var",
            "std::net::ToSocketAddrs::to_socket_addrs",
        ],
    ),
    (
        "(\"a\", \"b\")",
        &[
            "std::fs::copy",
            "std::fs::hard_link",
            "std::fs::rename",
            "std::fs::write",
            "std::env::set_var",
        ],
    ),
    ("(\"a\", panic!())", &["std::fs::set_permissions"]),
    (
        "(\"a\".as_ref())",
        &[
            "std::path::Path::canonicalize",
            "std::path::Path::exists",
            "std::path::Path::is_dir",
            "std::path::Path::is_file",
            "std::path::Path::is_symlink",
            "std::path::Path::metadata",
            "std::path::Path::read_dir",
            "std::path::Path::read_link",
            "std::path::Path::symlink_metadata",
            "std::path::Path::try_exists",
        ],
    ),
    (
        "!(\"a\")",
        &[
            "std::println",
            "std::print",
            "std::eprintln",
            "std::eprint",
            "std::dbg",
        ],
    ),
    ("!(static A: u8 = 1)", &["std::thread_local"]),
];

/// The banned paths of a `clippy.toml`: of functions and macros, and of types.
fn bans(clippy: &str) -> (BTreeSet<&str>, BTreeSet<&str>) {
    let (mut called, mut types) = (BTreeSet::new(), BTreeSet::new());
    let mut list = "";
    for line in clippy.lines() {
        if line.starts_with("disallowed-") {
            list = line;
        } else if let Some((path, _)) = line
            .trim_start()
            .strip_prefix("{ path = \"")
            .and_then(|rest| rest.split_once('"'))
        {
            let is_type = list.starts_with("disallowed-types");
            let bans = if is_type { &mut types } else { &mut called };
            assert!(bans.insert(path), "{path} is banned twice");
        }
    }
    (called, types)
}

/// Runs clippy with the bans of `core` over a line of code for each of them.
#[test]
#[ignore = "needs clippy"]
fn clippy_rejects_every_banned_path() {
    let clippy_toml = read("core/clippy.toml");
    let (called, types) = bans(&clippy_toml);
    let calls = CALLS
        .iter()
        .flat_map(|(call, paths)| paths.iter().map(move |path| (*path, *call)));
    let sampled: BTreeSet<&str> = calls.clone().map(|(path, _)| path).collect();
    assert_eq!(sampled, called, "the sample must call every banned path");
    let lines: Vec<(&str, String)> = calls
        .map(|(path, call)| (path, format!("{{ let _ = {path}{call}; }}")))
        .map(|(path, body)| match body.contains("static") {
            true => (path, body.replace("let _ = ", "")),
            false => (path, body),
        })
        .enumerate()
        .map(|(n, (path, body))| (path, format!("pub fn f{n}() {body}")))
        .chain(
            types
                .iter()
                .enumerate()
                .map(|(n, path)| (*path, format!("pub use {path} as T{n};"))),
        )
        .collect();

    let sample = tempfile::tempdir().expect("a directory for the sample");
    let write = |path: &str, text: &str| {
        let path = sample.path().join(path);
        std::fs::create_dir_all(path.parent().expect("a parent")).expect("make a directory");
        std::fs::write(path, text).expect("write the sample");
    };
    write(
        "Cargo.toml",
        "[package]\nname = \"sample\"\nversion = \"0.0.0\"\nedition = \"2021\"\n[dependencies]\nrand = { path = \"rand\" }\n[workspace]\n",
    );
    write(
        "rand/Cargo.toml",
        "[package]\nname = \"rand\"\nversion = \"0.10.0\"\nedition = \"2021\"\n",
    );
    write(
        "rand/src/lib.rs",
        "pub fn rng() {}\npub fn random<T>() {}\npub fn random_range<T>(_: std::ops::Range<T>) {}\npub fn random_bool(_: f64) {}\n\
         pub fn random_iter<T>() -> std::iter::Empty<T> { std::iter::empty() }\npub mod rngs { pub struct ThreadRng; pub struct SysRng; }\n",
    );
    write("clippy.toml", &clippy_toml);
    let text: String = lines.iter().map(|(_, line)| format!("{line}\n")).collect();
    write("src/lib.rs", &text);
    let clippy = Command::new(env!("CARGO"))
        .args([
            "clippy",
            "--offline",
            "--quiet",
            "--message-format",
            "short",
        ])
        .env_remove("RUSTFLAGS")
        .env("CARGO_TARGET_DIR", sample.path().join("target"))
        .current_dir(sample.path())
        .output()
        .expect("cargo clippy runs");
    let stderr = String::from_utf8_lossy(&clippy.stderr).into_owned();
    let is_rejected = |number: usize, path: &str| {
        stderr.lines().any(|line| {
            line.starts_with(&format!("src/lib.rs:{number}:"))
                && line.contains("disallowed")
                && line.contains(path)
        })
    };
    let missed: Vec<&str> = lines
        .iter()
        .enumerate()
        .filter(|(n, (path, _))| !is_rejected(n + 1, path))
        .map(|(_, (_, line))| line.as_str())
        .collect();
    assert!(missed.is_empty(), "{missed:#?}\nclippy's output:\n{stderr}");
}
