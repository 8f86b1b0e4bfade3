//! The properties, ports and directories of a node, and the commands that format and start it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use super::{Broker, CLUSTER_ID, Kind};
use crate::layout::Layout;
use crate::ports::{free_address, free_port};
use crate::process::finish;
use crate::tools::{binary, class_path, jvm, with_class_archive};

/// These are 1 unless a test says otherwise, so that Kafka and Trialog behave alike at any size.
const REPLICATION: [&str; 7] = [
    "default.replication.factor",
    "min.insync.replicas",
    "offsets.topic.replication.factor",
    "share.coordinator.state.topic.min.isr",
    "share.coordinator.state.topic.replication.factor",
    "transaction.state.log.min.isr",
    "transaction.state.log.replication.factor",
];

/// The startup settings of a broker; kept across its restarts.
#[derive(Clone, Debug)]
pub struct Setup {
    kind: Kind,
    /// Another release of Trialog than the one under test.
    binary: Option<PathBuf>,
    home: PathBuf,
    /// Removes a temporary `home` when the last setup or process of the node is dropped.
    _temporary_home: Option<Arc<tempfile::TempDir>>,
    data: PathBuf,
    port: u16,
    controller_port: u16,
    properties: BTreeMap<String, String>,
    metrics: Option<String>,
    arguments: Vec<String>,
    environment: Vec<(String, String)>,
    format_arguments: Vec<String>,
    core: Option<usize>,
    open_files: Option<u32>,
    measured: bool,
}

impl Setup {
    /// One node, broker and controller, with its files (but for the data) in `home` and its log directory at `data`.
    pub fn new(kind: Kind, home: &Path, data: &Path) -> Setup {
        let (port, controller_port) = (free_port(), free_port());
        let properties = [
            ("process.roles", "broker,controller".to_owned()),
            ("node.id", "1".to_owned()),
            (
                "controller.quorum.voters",
                format!("1@127.0.0.1:{controller_port}"),
            ),
            (
                "listeners",
                format!("PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller_port}"),
            ),
            (
                "advertised.listeners",
                format!("PLAINTEXT://127.0.0.1:{port}"),
            ),
            ("controller.listener.names", "CONTROLLER".to_owned()),
            (
                "listener.security.protocol.map",
                "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT".to_owned(),
            ),
            ("log.dirs", data.display().to_string()),
            (
                "share.coordinator.state.topic.num.partitions",
                "2".to_owned(),
            ),
            ("group.initial.rebalance.delay.ms", "0".to_owned()),
        ];
        let mut properties: BTreeMap<String, String> = properties
            .into_iter()
            .chain(REPLICATION.map(|name| (name, "1".to_owned())))
            .map(|(name, value)| (name.to_owned(), value))
            .collect();
        if kind == Kind::Kafka {
            // A heartbeat unfences the starting broker. The session keeps its default, because a
            // short one expires on a busy machine, and the broker then loses its leaderships.
            properties.insert("broker.heartbeat.interval.ms".to_owned(), "200".to_owned());
        }
        Setup {
            kind,
            binary: None,
            home: home.to_owned(),
            _temporary_home: None,
            data: data.to_owned(),
            port,
            controller_port,
            properties,
            metrics: None,
            arguments: Vec::new(),
            environment: Vec::new(),
            format_arguments: Vec::new(),
            core: None,
            open_files: None,
            measured: false,
        }
    }

    /// The same in a temporary directory, which lasts as long as a setup or a [`Broker`] of this node.
    pub fn temporary(kind: Kind) -> Setup {
        let home = tempfile::tempdir().expect("a home");
        let setup = Setup::new(kind, home.path(), &home.path().join("data"));
        Setup {
            _temporary_home: Some(Arc::new(home)),
            ..setup
        }
    }

    /// Formats and starts one node in a fresh directory, which is removed when the first of the pair is dropped.
    pub fn serve(kind: Kind) -> (tempfile::TempDir, Broker) {
        Setup::serve_with(kind, &[])
    }

    /// The same with properties of its own.
    pub fn serve_with(kind: Kind, properties: &[(&str, &str)]) -> (tempfile::TempDir, Broker) {
        let home = tempfile::tempdir().expect("a home");
        let setup = Setup::new(kind, home.path(), &home.path().join("data"));
        let broker = setup.with_all(properties).format_and_start();
        (home, broker)
    }

    /// Chooses where the journal is. Call it before the node is formatted.
    pub fn with_layout(self, layout: Layout) -> Setup {
        let (name, value) = layout.property();
        self.with(name, value)
    }

    /// Sets a property. `{data}` in its value stands for the log directory.
    pub fn with(mut self, name: &str, value: &str) -> Setup {
        let value = value.replace("{data}", &self.data.to_string_lossy());
        self.properties.insert(name.to_owned(), value);
        self
    }

    /// Leaves a property unset.
    pub fn without(mut self, name: &str) -> Setup {
        self.properties.remove(name);
        self
    }

    /// Leaves all replication factors and minimum ISRs unset.
    pub fn with_default_replication(mut self) -> Setup {
        self.properties
            .retain(|name, _| !REPLICATION.contains(&name.as_str()));
        self
    }

    /// Sets several properties.
    pub fn with_all(self, properties: &[(&str, &str)]) -> Setup {
        properties
            .iter()
            .fold(self, |setup, (name, value)| setup.with(name, value))
    }

    /// Serves metrics on a free port.
    pub fn with_metrics(mut self) -> Setup {
        self.metrics = Some(free_address());
        self
    }

    /// The same node, with the same files and ports, run by the other broker or by the Trialog under test.
    pub fn as_kind(mut self, kind: Kind) -> Setup {
        (self.kind, self.binary) = (kind, None);
        self
    }

    /// The same node, run by another release of Trialog.
    pub fn with_binary(mut self, binary: &Path) -> Setup {
        (self.kind, self.binary) = (Kind::Trialog, Some(binary.to_owned()));
        self
    }

    /// Adds an advertised listener, such as `("SECURE", "SASL_SSL", "127.0.0.1:9094")`.
    pub fn with_listener(mut self, name: &str, protocol: &str, address: &str) -> Setup {
        for (property, item) in [
            ("listeners", format!(",{name}://{address}")),
            ("advertised.listeners", format!(",{name}://{address}")),
            (
                "listener.security.protocol.map",
                format!(",{name}:{protocol}"),
            ),
        ] {
            self.properties
                .get_mut(property)
                .expect("a broker has it")
                .push_str(&item);
        }
        self
    }

    /// The node is a broker and no controller.
    pub fn only_broker(self) -> Setup {
        let listener = format!("PLAINTEXT://{}", self.bootstrap());
        self.with("process.roles", "broker")
            .with("listeners", &listener)
    }

    /// The node is a controller and no broker.
    pub fn only_controller(mut self) -> Setup {
        self.properties.remove("advertised.listeners");
        let listener = format!("CONTROLLER://{}", self.controllers());
        self.with("process.roles", "controller")
            .with("listeners", &listener)
    }

    /// Further arguments of `trialog start`.
    pub fn with_arguments(mut self, arguments: &[&str]) -> Setup {
        self.arguments = arguments.iter().map(|&text| text.to_owned()).collect();
        self
    }

    /// Sets an environment variable of the process.
    pub fn with_variable(mut self, name: &str, value: &str) -> Setup {
        self.environment.push((name.to_owned(), value.to_owned()));
        self
    }

    /// The runtime that a small machine does not pick by default: the tokio driver, and network threads.
    pub fn with_second_driver(self) -> Setup {
        self.with_variable("TRIALOG_IO", "tokio")
            .with("num.network.threads", "3")
    }

    /// Formats with a feature at this level, as in metadata.version=25.
    pub fn with_feature(mut self, level: &str) -> Setup {
        self.format_arguments
            .extend(["--feature", level].map(str::to_owned));
        self
    }

    /// Formats with a SCRAM credential, as in `SCRAM-SHA-256=[name=a,password=b]`.
    pub fn with_scram(mut self, credential: &str) -> Setup {
        self.format_arguments
            .extend(["--add-scram", credential].map(str::to_owned));
        self
    }

    /// Formats for a dynamic quorum with a flag such as `--standalone`. The node finds the leader through `servers`.
    pub fn with_dynamic_quorum(mut self, flag: &str, servers: &str) -> Setup {
        self.properties.remove("controller.quorum.voters");
        self.format_arguments.push(flag.to_owned());
        self.with("controller.quorum.bootstrap.servers", servers)
    }

    /// Limits the files that the process may have open, as `ulimit -n` does.
    pub fn with_open_files(mut self, limit: u32) -> Setup {
        self.open_files = Some(limit);
        self
    }

    /// Pins the process to one core.
    pub fn on_core(mut self, core: usize) -> Setup {
        self.core = Some(core);
        self
    }

    /// Java runs Apache Kafka as its own scripts do, and not so that it starts quickly.
    pub fn measured(mut self) -> Setup {
        self.measured = true;
        if self.kind == Kind::Kafka {
            // After a kill, its controller rejects the broker until the old session has ended.
            let session = self.properties.entry("broker.session.timeout.ms".into());
            session.or_insert_with(|| "1000".into());
        }
        self
    }

    /// Whose broker.
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The directory of its properties and its output.
    pub fn home(&self) -> &Path {
        &self.home
    }

    /// The address of its metrics endpoint. See [`Setup::with_metrics`].
    pub fn metrics(&self) -> &str {
        self.metrics.as_deref().expect("a node with metrics")
    }

    /// Its log directory.
    pub fn data(&self) -> &Path {
        &self.data
    }

    /// Where clients connect.
    pub fn bootstrap(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Where administrators connect to its controller.
    pub fn controllers(&self) -> String {
        format!("127.0.0.1:{}", self.controller_port)
    }

    pub(super) fn is_only_controller(&self) -> bool {
        self.properties["process.roles"] == "controller"
    }

    fn binary(&self) -> PathBuf {
        self.binary.clone().unwrap_or_else(binary)
    }

    /// Writes its properties, and returns the path of that file.
    pub fn config(&self) -> PathBuf {
        let path = self.home.join("server.properties");
        let text: String = self
            .properties
            .iter()
            .map(|(name, value)| format!("{name}={value}\n"))
            .collect();
        fs::create_dir_all(&self.home)
            .and_then(|()| fs::write(&path, text))
            .expect("write server.properties");
        path
    }

    /// Formats the log directory.
    pub fn format(&self) {
        self.try_format().unwrap_or_else(|why| panic!("{why}"));
    }

    /// Formats the log directory; the error is what the command said.
    pub fn try_format(&self) -> Result<(), String> {
        let config = self.config();
        let mut command = match self.kind {
            Kind::Kafka => {
                let mut tool = jvm();
                tool.args(with_class_archive("kafka.tools.StorageTool"));
                tool
            }
            Kind::Trialog => Command::new(self.binary()),
        };
        command.arg("format");
        command.args(&self.format_arguments);
        command.args(["-t", CLUSTER_ID, "-c"]).arg(&config);
        match finish(&mut command, Duration::from_secs(180)) {
            (status, ..) if status.success() => Ok(()),
            (status, out, err) => Err(format!("{status}: {command:?}\n{out}\n{err}")),
        }
    }

    pub(super) fn command(&self) -> Command {
        let config = self.config();
        let program = match self.kind {
            Kind::Kafka => PathBuf::from("java"),
            Kind::Trialog => self.binary(),
        };
        let mut words: Vec<std::ffi::OsString> = Vec::new();
        if let Some(core) = self.core {
            words.extend(["taskset".into(), "-c".into(), core.to_string().into()]);
        }
        if let Some(limit) = self.open_files {
            words.extend(["prlimit".into(), format!("--nofile={limit}").into()]);
        }
        words.push(program.into());
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).envs(self.environment.clone());
        match self.kind {
            Kind::Kafka => {
                command.args(match self.measured {
                    true => &[
                        "-Xmx1g",
                        "-Xms1g",
                        "-server",
                        "-XX:+UseG1GC",
                        "-XX:MaxGCPauseMillis=20",
                        "-XX:InitiatingHeapOccupancyPercent=35",
                    ][..],
                    false => &[
                        "-Xmx512m",
                        "-XX:+UseSerialGC",
                        "-XX:TieredStopAtLevel=1",
                        "-Xverify:none",
                    ],
                });
                command.arg("-XX:-UsePerfData");
                match self.measured {
                    true => command.args(["-cp", &class_path(), "kafka.Kafka"]),
                    false => command.args(with_class_archive("kafka.Kafka")),
                };
                command.arg(config);
            }
            Kind::Trialog => {
                command.arg("start").arg(config).args(&self.arguments);
                if let Some(address) = &self.metrics {
                    command.args(["--metrics", address]);
                }
            }
        }
        command
    }

    /// Formats the log directory, and starts the node.
    pub fn format_and_start(&self) -> Broker {
        self.format();
        self.start()
    }

    /// Starts it and waits until it serves; panics with its log if it does not.
    pub fn start(&self) -> Broker {
        self.try_start(Duration::from_secs(180))
            .unwrap_or_else(|why| panic!("{why}"))
    }

    /// Starts it and waits up to `timeout` until it serves; the error holds the end of its log.
    pub fn try_start(&self, timeout: Duration) -> Result<Broker, String> {
        Broker::start(self, timeout)
    }
}
