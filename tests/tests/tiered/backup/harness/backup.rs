//! The location of a backup, and the commands that use it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;
use trialog_tests::broker::{Broker, binary};
use trialog_tests::cli::Process;

use crate::tiered::azure::{self, azurite::Azurite};
use crate::tiered::lifecycle::store::{files, s3_variables};

pub struct Backup {
    url: String,
    variables: Vec<(String, String)>,
    _home: Option<TempDir>,
}

impl Backup {
    pub fn temporary() -> Backup {
        let home = tempfile::tempdir().expect("a directory");
        let backup = Backup::directory(home.path());
        Backup {
            _home: Some(home),
            ..backup
        }
    }

    pub fn directory(path: &Path) -> Backup {
        Backup {
            url: path.display().to_string(),
            variables: Vec::new(),
            _home: None,
        }
    }

    pub fn s3(endpoint: &str) -> Backup {
        let variables = s3_variables(endpoint).into_iter();
        Backup {
            url: "s3://bucket/backup".to_owned(),
            variables: Vec::from_iter(variables.map(|(name, value)| (name.into(), value.into()))),
            _home: None,
        }
    }

    pub fn azure(azurite: &Azurite) -> Backup {
        let mut variables = azure::variables(&azurite.endpoint);
        let name = "AZURE_STORAGE_CONNECTION_STRING".to_owned();
        variables.push((name, azurite.connection_string()));
        Backup {
            url: "az://container/backup".to_owned(),
            variables,
            _home: None,
        }
    }

    /// Starts a command with `--json` and the URL.
    pub fn spawn(&self, arguments: &str) -> Process {
        let mut command = Command::new(binary());
        command.args(arguments.split_whitespace());
        if !arguments.contains("--timeout") {
            command.args(["--timeout", "100s"]);
        }
        command.arg("--json").arg(&self.url);
        command.envs(self.variables.clone());
        Process::spawn(&mut command)
    }

    /// Runs a command that must succeed.
    pub fn json(&self, arguments: &str) -> Value {
        result(self.spawn(arguments), 0)
    }

    pub fn spawn_once(&self, source: &Broker) -> Process {
        self.spawn(&format!("backup run --once -b {}", source.bootstrap()))
    }

    /// Writes a point, and returns its summary.
    pub fn run_once(&self, source: &Broker) -> Value {
        result(self.spawn_once(source), 0)
    }

    pub fn spawn_restore(&self, target: &Broker, flags: &str) -> Process {
        self.spawn(&format!("restore -b {} {flags}", target.bootstrap()))
    }

    /// Runs a restore that must succeed.
    pub fn restore(&self, target: &Broker, flags: &str) -> Value {
        result(self.spawn_restore(target, flags), 0)
    }

    /// Expires every point before the newest complete one.
    pub fn expire(&self) -> Value {
        self.json("backup expire --keep 1ms")
    }

    /// The file of an object in a directory.
    pub fn path(&self, key: &str) -> PathBuf {
        Path::new(&self.url).join(key)
    }

    /// The objects of a directory, by key. No command may be running.
    pub fn objects(&self) -> BTreeMap<String, Vec<u8>> {
        let objects = files(Path::new(&self.url)).into_iter().map(|path| {
            let key = path.strip_prefix(&self.url).expect("a file of the backup");
            (
                key.display().to_string(),
                fs::read(&path).expect("an object"),
            )
        });
        objects.collect()
    }

    /// The key of a point's only data object.
    pub fn data_key(&self, point: u64) -> String {
        let mut keys = Vec::from_iter(self.objects().into_keys());
        keys.retain(|key| key.starts_with(&format!("data/{point:012}-")));
        assert_eq!(keys.len(), 1, "{keys:?}");
        keys.remove(0)
    }

    /// How often `text` occurs in the objects. Only uncompressed records can match.
    pub fn occurrences(&self, text: &str) -> usize {
        let objects = self.objects().into_values();
        objects
            .map(|object| String::from_utf8_lossy(&object).matches(text).count())
            .sum()
    }
}

/// Expects the process to exit with `code`, and returns the document that it has printed.
pub fn result(mut process: Process, code: i32) -> Value {
    assert_eq!(process.wait(), code, "{}", process.stdout());
    serde_json::from_str(&process.stdout()).expect("one JSON document")
}
