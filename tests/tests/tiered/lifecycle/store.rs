//! An object store for a test: a directory, or SeaweedFS on the loopback interface.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::Signal;
use trialog_tests::broker::{Setup, free_port, root};
use trialog_tests::cli::Process;
use trialog_tests::wait::until;

/// With these, the nodes look for no other credentials, which would contact a cloud's metadata service.
const CREDENTIALS: [(&str, &str); 2] = [
    ("AWS_ACCESS_KEY_ID", "test-key"),
    ("AWS_SECRET_ACCESS_KEY", "test-secret"),
];

pub struct Store {
    /// The S3 server and its endpoint.
    server: Option<(Process, String)>,
    home: tempfile::TempDir,
}

impl Store {
    pub fn directory() -> Store {
        Store {
            server: None,
            home: tempfile::tempdir().expect("a directory"),
        }
    }

    pub fn s3() -> Store {
        let (mut store, port) = (Store::directory(), free_port());
        let cached = root().join(".cache/seaweedfs/bin/weed");
        let mut weed = Command::new(if cached.exists() {
            cached
        } else {
            "weed".into()
        });
        weed.args([
            "server",
            "-s3",
            "-ip=127.0.0.1",
            "-ip.bind=127.0.0.1",
            "-dir=.",
            "-master.telemetry=false",
            "-master.volumeSizeLimitMB=64",
            "-volume.max=30",
            "-s3.port.iceberg=0",
        ]);
        weed.arg(format!("-s3.port={port}"));
        let others = [
            "master.port",
            "master.port.grpc",
            "volume.port",
            "volume.port.grpc",
            "filer.port",
            "filer.port.grpc",
            "s3.port.grpc",
        ];
        weed.args(others.map(|name| format!("-{name}={}", free_port())));
        let server = Process::spawn(weed.current_dir(store.home.path()).envs(CREDENTIALS));
        let address = format!("127.0.0.1:{port}");
        store.server = Some((server, format!("http://{address}")));
        until("the bucket exists", || store.request("PUT").is_some());
        store
    }

    pub fn root(&self) -> PathBuf {
        self.home.path().join("objects")
    }

    /// `None` for a directory.
    pub fn endpoint(&self) -> Option<&str> {
        self.server.as_ref().map(|(_, endpoint)| endpoint.as_str())
    }

    pub fn configure(&self, setup: Setup) -> Setup {
        let Some(endpoint) = self.endpoint() else {
            return setup
                .with(
                    "trialog.remote.url",
                    &format!("file://{}", self.root().display()),
                )
                .with("trialog.remote.part.bytes", "300000");
        };
        let setup = setup
            .with("trialog.remote.url", "s3://bucket/prefix")
            .with("trialog.remote.part.bytes", "5242880");
        s3_variables(endpoint)
            .into_iter()
            .fold(setup, |setup, (name, value)| {
                setup.with_variable(name, value)
            })
    }

    /// A frozen server still carries out the requests that it has received, after their timeouts.
    pub fn set_available(&self, is_available: bool) {
        let hidden = self.home.path().join("hidden");
        match &self.server {
            Some((server, _)) if is_available => server.signal(Signal::CONT),
            Some((server, _)) => server.signal(Signal::STOP),
            None if is_available => fs::rename(hidden, self.root()).expect("a directory"),
            None => fs::rename(self.root(), hidden).expect("a directory"),
        }
    }

    /// The number of objects of the topic `t`.
    pub fn objects(&self) -> usize {
        match self.server {
            Some(_) => self.listing().matches("<Key>prefix/t-").count(),
            None => segment_files(&self.root()).len(),
        }
    }

    /// The S3 server's XML, with the key, ETag and modification time of each object.
    pub fn listing(&self) -> String {
        self.request("GET").expect("a listing")
    }

    fn request(&self, method: &str) -> Option<String> {
        let [(_, key), (_, secret)] = CREDENTIALS;
        let mut curl = Command::new("curl");
        curl.args([
            "-sf",
            "--noproxy",
            "*",
            "--retry",
            "1",
            "--retry-all-errors",
            "--aws-sigv4",
            "aws:amz:us-east-1:s3",
            "-X",
            method,
            "-u",
            &format!("{key}:{secret}"),
        ]);
        let output = curl
            .arg(format!("{}/bucket", self.server.as_ref()?.1))
            .output()
            .expect("curl");
        output
            .status
            .success()
            .then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

/// The environment of a process that must contact only the local S3 server at `endpoint`.
pub fn s3_variables(endpoint: &str) -> Vec<(&str, &str)> {
    let mut variables = vec![
        ("AWS_ENDPOINT_URL", endpoint),
        ("AWS_ENDPOINT_URL_S3", endpoint),
        ("AWS_ALLOW_HTTP", "true"),
        ("NO_PROXY", "127.0.0.1"),
    ];
    variables.extend_from_slice(&CREDENTIALS);
    variables
}

/// The objects in a directory store, by name, without those that identify the store.
pub fn segment_files(root: &Path) -> Vec<PathBuf> {
    let binding = format!("{}/trialog-", root.display());
    let mut objects = files(root);
    objects.retain(|file| !file.to_string_lossy().starts_with(&binding));
    objects.sort();
    objects
}

/// The files in `dir` and below it.
pub fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir)
        .expect("a directory")
        .flatten()
        .map(|entry| entry.path());
    entries
        .flat_map(|path| {
            if path.is_dir() {
                files(&path)
            } else {
                vec![path]
            }
        })
        .collect()
}
