//! Keeps the manual current: generated pages, tables that repeat the code, and links.
//! `manual/readme.rs` runs its commands.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use trialog_base::config::Config;
use trialog_base::config::dynamic::RATES;
use trialog_sim::exemptions::Exemption;
use trialog_sim::faults::Fault;
use trialog_tests::broker::root;
use trialog_tests::{fresh, reference};

fn read(path: impl AsRef<Path>) -> String {
    let path = root().join(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn pages() -> Vec<PathBuf> {
    let entries = fs::read_dir(root().join("docs")).expect("the docs directory");
    entries
        .map(|entry| entry.expect("an entry").path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "md"))
        .collect()
}

/// The lines of all Rust files under `directory`, without comment lines and test modules.
fn source(directory: impl AsRef<Path>) -> String {
    let mut text = String::new();
    for entry in fs::read_dir(root().join(directory)).expect("a source directory") {
        let path = entry.expect("an entry").path();
        if path.file_stem().is_some_and(|stem| stem == "tests") {
            continue;
        }
        if path.is_dir() {
            text += &source(&path);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let file = read(&path);
            let lines = file.lines().take_while(|line| *line != "mod tests {");
            let code = lines.filter(|line| !line.trim_start().starts_with("//"));
            text.extend(code.flat_map(|line| [line, "\n"]));
        }
    }
    text
}

/// The string literals that follow `prefix` and consist of lowercase letters and `separator`.
fn literals<'a>(source: &'a str, prefix: &str, separator: char) -> BTreeSet<&'a str> {
    let opening = format!("{prefix}\"");
    let starts = source.match_indices(&opening);
    let texts = starts.filter_map(|(at, _)| source[at + opening.len()..].split('"').next());
    let is_name = |text: &&str| {
        text.starts_with(|c: char| c.is_ascii_lowercase())
            && text
                .chars()
                .all(|c| c.is_ascii_lowercase() || c == separator)
    };
    texts.filter(is_name).collect()
}

#[test]
fn generated_pages_are_current() {
    for (path, generated) in [
        ("docs/apis.md", reference::apis()),
        ("docs/extensions.md", reference::extensions()),
        ("docs/metrics.md", trialog_tests::metrics::reference()),
        ("docs/properties.md", reference::properties()),
    ] {
        if std::env::var_os("TRIALOG_UPDATE_DOCS").is_some() {
            fs::write(root().join(path), &generated).expect("a writable page");
        }
        let stale = fresh::fresh(path, &read(path), &generated);
        assert_eq!(stale, [], "run: {}", reference::UPDATE_COMMAND);
    }
}

#[test]
fn every_broker_property_is_documented() {
    let source = source("core/base/src/config");
    let mut names = literals(&source, "", '.');
    names.retain(|name| !Config::is_unknown(name) && !name.ends_with('.'));
    assert!(names.contains("super.users"), "no property names found");
    names.extend(RATES);
    let page = reference::properties();
    let lines = page.lines().map(|line| line.trim_start_matches("| `"));
    for listed in lines.filter_map(|line| line.split(['`', '=']).next()) {
        names.remove(listed);
    }
    assert!(names.is_empty(), "add to tests/src/reference.rs: {names:?}");
}

#[test]
fn the_documented_log_events_are_those_of_the_code() {
    let (events, all) = (source("net/src/events"), source("net") + &source("bin"));
    // In that module, every literal of this form names an event or a log target.
    let mut logged = &literals(&events, "", '_') - &literals(&events, "target: ", '_');
    logged.extend(literals(&all, "event = ", '_'));

    let page = read("docs/logging.md");
    let tables = page.split("| `event` |").skip(1);
    let rows = tables.flat_map(|table| table.lines().skip(2).take_while(|row| !row.is_empty()));
    let first_cells = rows.filter_map(|row| row.split('|').nth(1));
    let documented: BTreeSet<&str> = first_cells
        .flat_map(|cell| cell.split('`').skip(1).step_by(2))
        .collect();
    let (missing, obsolete) = (&logged - &documented, &documented - &logged);
    assert!(
        missing.is_empty() && obsolete.is_empty(),
        "docs/logging.md lacks {missing:?}, and the code lacks {obsolete:?}"
    );
}

#[test]
fn documented_feature_levels_are_the_supported_ones() {
    let page = read("docs/migration.md");
    for feature in trialog_metadata::features::SUPPORTED {
        let row = format!("| `{}` | {} to {} ", feature.name, feature.min, feature.max);
        assert!(page.contains(&row), "{row}");
    }
}

#[test]
fn every_fault_invariant_and_exemption_is_documented() {
    let source = read("sim/base/src/invariant.rs");
    let arms = source.split("=> \"").skip(1);
    let mut names: Vec<&str> = arms.filter_map(|rest| rest.split('"').next()).collect();
    // The other arms hold the sentences of `Invariant::rule`.
    names.retain(|name| !name.contains(' '));
    assert!(names.contains(&"lost"), "no invariant names found");
    names.extend(Fault::ALL.iter().map(|fault| fault.name()));
    names.extend(Exemption::ALL.iter().map(|exemption| exemption.name()));
    let page = read("docs/simulation-reference.md");
    names.retain(|name| !page.contains(&format!("| `{name}` |")));
    assert!(
        names.is_empty(),
        "add to docs/simulation-reference.md: {names:?}"
    );
}

#[test]
fn examples_name_the_image_of_this_release() {
    let image = concat!(" trialog:", env!("CARGO_PKG_VERSION"));
    for path in ["docs/deployment.md", "sim/examples/kubernetes-job.yaml"] {
        assert!(read(path).contains(image), "{path} must name{image}");
    }
}

#[test]
fn the_index_lists_every_page() {
    const INDEX: &str = "docs/README.md";
    assert!(read("README.md").contains(&format!("({INDEX})")));
    let index = read(INDEX);
    for page in pages().iter().filter(|page| !page.ends_with(INDEX)) {
        // The site's navigation takes one page from each row.
        let link = format!("({}) |", page.file_name().expect("a name").display());
        assert!(index.contains(&link), "add to {INDEX}: {link}");
    }
}

#[test]
fn links_lead_to_existing_files_and_headings() {
    let others = ["README.md", "ARCHITECTURE.md", ".github/SECURITY.md"];
    let others = others.map(|name| root().join(name));
    for page in pages().into_iter().chain(others) {
        for rest in read(&page).split("](").skip(1) {
            let (link, _) = rest.split_once(')').expect("a closed link");
            let (file, fragment) = link.split_once('#').unwrap_or((link, ""));
            if fragment.is_empty() {
                let exists = page.with_file_name(file).is_file();
                assert!(exists, "{}: no file for {link}", page.display());
                continue;
            }
            let target = match file {
                "" => read(&page),
                file => read(page.with_file_name(file)),
            };
            let mut anchors = target.lines().filter_map(anchor);
            let found = anchors.any(|anchor| anchor == fragment);
            assert!(found, "{}: no heading for {link}", page.display());
        }
    }
}

/// The anchor of a Markdown heading; `None` for any other line.
fn anchor(line: &str) -> Option<String> {
    let title = line.strip_prefix('#')?.trim_start_matches('#').trim();
    let mut anchor = title.to_lowercase().replace(' ', "-");
    anchor.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
    Some(anchor)
}
