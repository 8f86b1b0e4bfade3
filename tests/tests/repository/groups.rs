//! No integration test is left out of CI, which runs each folder of `tests/tests` as a group.

use std::process::Command;
use std::time::Duration;

use trialog_tests::broker::{root, run};

use super::files::{read, tree};

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn every_test_is_in_a_documented_group() {
    let help = run(
        Command::new(root().join("tests/run")).arg("--help"),
        TIMEOUT,
    );
    let mut suite = Command::new(std::env::current_exe().expect("the suite"));
    let tests = run(suite.args(["--list", "--format=terse"]), TIMEOUT);
    assert!(tests.contains("repository::groups::"), "{tests}");
    for test in tests.lines() {
        let group = test.split(':').next().expect("a name");
        let module = root().join(format!("tests/tests/{group}/mod.rs"));
        assert!(module.exists(), "move {test} into the folder of a group");
        assert!(
            help.contains(&format!("\n  {group} ")),
            "describe {group} in tests/run"
        );
    }
}

#[test]
fn every_test_file_is_compiled() {
    let files = tree();
    let modules = files
        .iter()
        .filter(|path| path.starts_with("tests/tests/"))
        .filter_map(|path| path.strip_suffix("/mod.rs").or(path.strip_suffix(".rs")))
        .filter(|module| !["tests/tests/suite", "tests/tests/shell/main"].contains(module));
    for module in modules {
        let (parent, name) = module.rsplit_once('/').expect("a folder");
        let is_declared = [".rs", "/mod.rs", "/main.rs", "/suite.rs"]
            .map(|end| format!("{parent}{end}"))
            .iter()
            .any(|path| files.contains(path) && read(path).contains(&format!("mod {name};")));
        assert!(is_declared, "no `mod {name};` declares {module}");
    }
}
