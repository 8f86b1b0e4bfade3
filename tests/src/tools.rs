//! Where the tests find the repository, the binaries and Apache Kafka, and at which size they run.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

/// The repository's root.
pub fn root() -> &'static Path {
    // Cargo reuses a build in another clone, so the directory at compile time is only a fallback.
    static PACKAGE: LazyLock<PathBuf> = LazyLock::new(|| {
        std::env::var_os("CARGO_MANIFEST_DIR")
            .map_or_else(|| env!("CARGO_MANIFEST_DIR").into(), PathBuf::from)
    });
    PACKAGE.parent().expect("the package is in the repository")
}

/// True if the tests run at full size (`tests/run --all`).
pub fn at_full_size() -> bool {
    std::env::var_os("TRIALOG_TESTS").is_some_and(|size| size == "all")
}

/// The first if the tests run at full size, else the second.
pub fn full_or_smoke<T>(full: T, smoke: T) -> T {
    if at_full_size() { full } else { smoke }
}

/// The directory of Apache Kafka's jars, which `tests/run` fills (`TRIALOG_KAFKA_JARS` names another).
pub fn kafka_jars() -> PathBuf {
    let jars = std::env::var_os("TRIALOG_KAFKA_JARS")
        .map_or_else(|| root().join(".cache/kafka-4.4.0/jars"), PathBuf::from);
    assert!(
        jars.join("kafka-clients-4.4.0.jar").exists(),
        "no Apache Kafka in {}: run tests/run once, it installs it",
        jars.display()
    );
    jars
}

/// The binary that Cargo has built for this test executable (`TRIALOG_BINARY` names another).
pub fn binary() -> PathBuf {
    let beside_the_tests = || {
        let executable = std::env::current_exe().expect("the test executable");
        let mut candidates = executable.ancestors().map(|dir| dir.join("trialog"));
        let binary = candidates.find(|path| path.is_file());
        binary.expect("the binary is in a directory above the test executable")
    };
    let binary = std::env::var_os("TRIALOG_BINARY").map_or_else(beside_the_tests, PathBuf::from);
    assert!(binary.exists(), "{} does not exist", binary.display());
    binary
}

/// The binary that `TRIALOG_PREVIOUS_BINARY` names, or else the one that `tests/run` builds from the git history.
pub fn previous_release() -> PathBuf {
    let binary = std::env::var_os("TRIALOG_PREVIOUS_BINARY")
        .map_or_else(|| root().join(".cache/trialog-previous"), PathBuf::from);
    assert!(
        binary.exists(),
        "no {}: `tests/run migrations` builds it",
        binary.display()
    );
    binary
}

/// A Java program of Apache Kafka's jars.
pub fn java(class: &str) -> Command {
    let mut command = jvm();
    command.args(["-cp", &class_path(), class]);
    command
}

/// The JVM of a tool, without a class path.
pub(crate) fn jvm() -> Command {
    let mut command = Command::new("java");
    command.args([
        "-Xmx256m",
        "-XX:+UseSerialGC",
        "-XX:TieredStopAtLevel=1",
        "-XX:-UsePerfData",
        // Verifying bytecode takes a quarter of a tool's run. The flag is deprecated, so it would print a warning.
        "-XX:-PrintWarnings",
        "-Xverify:none",
        // Without these, the JVM warns of Kafka's memory maps and native codecs.
        "--sun-misc-unsafe-memory-access=allow",
        "--enable-native-access=ALL-UNNAMED",
    ]);
    command
}

/// The JVM's arguments for a program that saves its parsed classes at its first exit. Later starts of a broker or of its format tool
/// then need a third less CPU time; the other tools gain little. The JVM silently ignores such an archive if the class path has a
/// directory, so a property names the logging configuration.
pub(crate) fn with_class_archive(class: &str) -> [String; 7] {
    let executable = std::env::current_exe().expect("the test executable");
    let archive = executable.with_file_name(format!("{class}.jsa"));
    let logging = root().join("tests/kafka/log4j2.properties");
    [
        format!("-XX:SharedArchiveFile={}", archive.display()),
        "-XX:+AutoCreateSharedArchive".to_owned(),
        "-Xlog:disable".to_owned(),
        format!("-Dlog4j2.configurationFile={}", logging.display()),
        "-cp".to_owned(),
        format!("{}/*", kafka_jars().display()),
        class.to_owned(),
    ]
}

pub(crate) fn class_path() -> String {
    format!(
        "{}:{}/*",
        root().join("tests/kafka").display(),
        kafka_jars().display()
    )
}
