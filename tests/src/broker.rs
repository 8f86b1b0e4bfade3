//! A broker as a process: ours or Apache Kafka's, from the same server.properties, started, killed and stopped.
//!
//! Owns the process and its ports: whatever happens to a test, dropping the [`Broker`] ends it. Never looks inside a data directory.

use crate::client::Client;
use crate::layout::Layout;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

/// The id with which every node is formatted.
pub const CLUSTER_ID: &str = "dHJpYWxvZy10ZXN0cy0wMQ";

/// Whose broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Apache Kafka 4.4.0.
    Kafka,
    /// The `trialog` binary.
    Trialog,
}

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

/// The broker under test: `TRIALOG_TARGET=kafka` checks the tests themselves against Apache Kafka.
pub fn target() -> Kind {
    match std::env::var("TRIALOG_TARGET").as_deref() {
        Ok("kafka") => Kind::Kafka,
        Ok("trialog") | Err(_) => Kind::Trialog,
        Ok(other) => panic!("TRIALOG_TARGET={other}: kafka or trialog"),
    }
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
        let profile = executable.ancestors().nth(2).expect("PROFILE/deps/TEST");
        profile.join("trialog")
    };
    let binary = std::env::var_os("TRIALOG_BINARY").map_or_else(beside_the_tests, PathBuf::from);
    assert!(binary.exists(), "{} does not exist", binary.display());
    binary
}

/// The binary that `TRIALOG_PREVIOUS_BINARY` names, or else the one that `tests/run` builds from the git history.
pub fn previous_release() -> PathBuf {
    let binary = std::env::var_os("TRIALOG_PREVIOUS_BINARY")
        .map_or_else(|| root().join(".cache/trialog-0.5.0"), PathBuf::from);
    assert!(
        binary.exists(),
        "no {}: `tests/run migrations` builds it",
        binary.display()
    );
    binary
}

/// A Java program of Apache Kafka's jars.
pub fn java(class: &str) -> Command {
    let mut command = Command::new("java");
    command.args([
        "-Xmx256m",
        "-XX:+UseSerialGC",
        "-XX:TieredStopAtLevel=1",
        "-XX:-UsePerfData",
        // Verifying bytecode takes a quarter of a tool's run. The flag is deprecated, so it would print a warning.
        "-XX:-PrintWarnings",
        "-Xverify:none",
        "-cp",
    ]);
    command.arg(class_path()).arg(class);
    command
}

fn class_path() -> String {
    format!(
        "{}:{}/*",
        root().join("tests/kafka").display(),
        kafka_jars().display()
    )
}

/// Runs a command to its end with its output; panics with the output if it fails or takes longer than `timeout`.
pub fn run(command: &mut Command, timeout: Duration) -> String {
    let shown = format!("{command:?}");
    let (status, out, err) = finish(command, timeout);
    assert!(status.success(), "{status}: {shown}\n{out}\n{err}");
    out
}

/// Runs a command to its end: status, standard output, standard error. Panics if it takes longer than `timeout`.
pub fn finish(command: &mut Command, timeout: Duration) -> (ExitStatus, String, String) {
    let shown = format!("{command:?}");
    let out = tempfile::NamedTempFile::new().expect("a file for the output");
    let err = tempfile::NamedTempFile::new().expect("a file for the output");
    let mut child = command
        .stdin(Stdio::null())
        .stdout(out.reopen().expect("the output file"))
        .stderr(err.reopen().expect("the output file"))
        .spawn()
        .unwrap_or_else(|error| panic!("{shown}: {error}"));
    let read = |file: &tempfile::NamedTempFile| {
        String::from_utf8_lossy(&fs::read(file.path()).expect("the output")).into_owned()
    };
    match wait(&mut child, timeout) {
        Some(status) => (status, read(&out), read(&err)),
        None => {
            let _ = child.kill();
            let _ = child.wait();
            panic!(
                "{shown} did not end in {timeout:?}\n{}\n{}",
                read(&out),
                read(&err)
            );
        }
    }
}

fn wait(child: &mut Child, timeout: Duration) -> Option<ExitStatus> {
    let until = Instant::now() + timeout;
    loop {
        if let Some(status) = child.try_wait().expect("the child is ours") {
            return Some(status);
        }
        if Instant::now() >= until {
            return None;
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// A free port that neither a concurrent test nor, through the kernel, a client will be given.
pub fn free_port() -> u16 {
    const FIRST: u32 = 20_000;
    const COUNT: u32 = 12_000;
    static TAKEN: AtomicU32 = AtomicU32::new(0);
    let begin = std::process::id().wrapping_mul(97);
    loop {
        let next = begin.wrapping_add(TAKEN.fetch_add(1, Ordering::Relaxed));
        let port = u16::try_from(FIRST + next % COUNT).expect("below 65536");
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
}

/// The startup settings of a broker; kept across its restarts.
#[derive(Clone, Debug)]
pub struct Setup {
    kind: Kind,
    /// Another release of Trialog than the one under test.
    binary: Option<PathBuf>,
    home: PathBuf,
    data: PathBuf,
    port: u16,
    controller_port: u16,
    properties: BTreeMap<String, String>,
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
            ("offsets.topic.replication.factor", "1".to_owned()),
            ("transaction.state.log.replication.factor", "1".to_owned()),
            ("transaction.state.log.min.isr", "1".to_owned()),
            (
                "share.coordinator.state.topic.replication.factor",
                "1".to_owned(),
            ),
            ("share.coordinator.state.topic.min.isr", "1".to_owned()),
            (
                "share.coordinator.state.topic.num.partitions",
                "2".to_owned(),
            ),
            ("group.initial.rebalance.delay.ms", "0".to_owned()),
        ];
        let mut properties: BTreeMap<String, String> = properties
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value))
            .collect();
        if kind == Kind::Kafka {
            // After a kill its controller waits for the old session to end before it lets the broker in again.
            properties.insert("broker.session.timeout.ms".to_owned(), "1000".to_owned());
            properties.insert("broker.heartbeat.interval.ms".to_owned(), "200".to_owned());
        }
        Setup {
            kind,
            binary: None,
            home: home.to_owned(),
            data: data.to_owned(),
            port,
            controller_port,
            properties,
            arguments: Vec::new(),
            environment: Vec::new(),
            format_arguments: Vec::new(),
            core: None,
            open_files: None,
            measured: false,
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
        let setup = properties
            .iter()
            .fold(setup, |setup, (name, value)| setup.with(name, value));
        setup.format();
        let broker = setup.start();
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
        self
    }

    /// Whose broker.
    pub fn kind(&self) -> Kind {
        self.kind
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

    fn binary(&self) -> PathBuf {
        self.binary.clone().unwrap_or_else(binary)
    }

    fn config(&self) -> PathBuf {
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
            Kind::Kafka => java("kafka.tools.StorageTool"),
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

    fn command(&self) -> Command {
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
                command
                    .args(["-XX:-UsePerfData", "-cp", &class_path(), "kafka.Kafka"])
                    .arg(config);
            }
            Kind::Trialog => drop(command.arg("start").arg(config).args(&self.arguments)),
        }
        command
    }

    /// Starts it and waits until it serves; panics with its log if it does not.
    pub fn start(&self) -> Broker {
        self.try_start(Duration::from_secs(180))
            .unwrap_or_else(|why| panic!("{why}"))
    }

    /// Starts it and waits up to `timeout` until it serves; the error holds the end of its log.
    pub fn try_start(&self, timeout: Duration) -> Result<Broker, String> {
        let log = self.home.join("broker.log");
        fs::create_dir_all(&self.home).expect("a home");
        let out = File::options()
            .create(true)
            .append(true)
            .open(&log)
            .expect("the log file");
        let err = out.try_clone().expect("the log file");
        let mut command = self.command();
        let began = Instant::now();
        let child = command
            .stdin(Stdio::null())
            .stdout(out)
            .stderr(err)
            .spawn()
            .unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let mut broker = Broker {
            setup: self.clone(),
            child: Some(child),
            log,
            started_in: Duration::ZERO,
        };
        loop {
            if let Some(status) = broker
                .child
                .as_mut()
                .and_then(|child| child.try_wait().expect("the child is ours"))
            {
                broker.child = None;
                return Err(format!(
                    "{:?} ended with {status} instead of serving\n{}",
                    self.kind,
                    broker.log_tail()
                ));
            }
            // Apache Kafka serves before its logs are open. Trialog by then responds for every partition, if only that it is offline.
            let all_open = self.kind == Kind::Kafka;
            let serves = match self.properties["process.roles"].as_str() {
                "controller" => Client::connect(&self.controllers()).is_ok(),
                _ => Client::connect(&self.bootstrap())
                    .is_ok_and(|mut client| client.serves(all_open)),
            };
            if serves {
                broker.started_in = began.elapsed();
                return Ok(broker);
            }
            if began.elapsed() > timeout {
                return Err(format!(
                    "{:?} did not serve in {timeout:?}\n{}",
                    self.kind,
                    broker.log_tail()
                ));
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

/// A running broker; killed when dropped.
pub struct Broker {
    setup: Setup,
    child: Option<Child>,
    log: PathBuf,
    started_in: Duration,
}

impl Broker {
    /// Where clients connect.
    pub fn bootstrap(&self) -> String {
        self.setup.bootstrap()
    }

    /// Where administrators connect to its controller.
    pub fn controllers(&self) -> String {
        self.setup.controllers()
    }

    /// A new connection.
    pub fn client(&self) -> Client {
        Client::connect(&self.bootstrap()).expect("the broker accepts connections")
    }

    /// From the start of the process to the first response.
    pub fn started_in(&self) -> Duration {
        self.started_in
    }

    /// Its process id.
    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("the broker runs").id()
    }

    /// kill -9, and waits for the process to be gone.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().expect("kill our child");
            child.wait().expect("reap our child");
        }
    }

    /// SIGTERM, without waiting for the end.
    pub fn begin_stop(&self) {
        let child = self.child.as_ref().expect("the broker runs");
        let pid = rustix::process::Pid::from_child(child);
        rustix::process::kill_process(pid, rustix::process::Signal::TERM)
            .expect("signal our child");
    }

    /// Its exit status, if it has ended.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        let child = self.child.as_mut().expect("the broker was started");
        child.try_wait().expect("the child is ours")
    }

    /// SIGTERM, and how it ended.
    pub fn stop(&mut self) -> (ExitStatus, Duration) {
        let began = Instant::now();
        self.begin_stop();
        let mut child = self.child.take().expect("the broker runs");
        let Some(status) = wait(&mut child, Duration::from_secs(60)) else {
            let _ = child.kill();
            let _ = child.wait();
            panic!(
                "{:?} did not stop in a minute\n{}",
                self.setup.kind,
                self.log_tail()
            );
        };
        (status, began.elapsed())
    }

    /// CPU seconds that the process has used.
    pub fn cpu_seconds(&self) -> f64 {
        let stat =
            fs::read_to_string(format!("/proc/{}/stat", self.pid())).expect("/proc/PID/stat");
        let fields: Vec<&str> = stat
            .rsplit_once(')')
            .expect("a name in brackets")
            .1
            .split_whitespace()
            .collect();
        let ticks: f64 =
            fields[11].parse::<f64>().expect("utime") + fields[12].parse::<f64>().expect("stime");
        ticks / rustix::param::clock_ticks_per_second() as f64
    }

    /// Resident memory, in bytes.
    pub fn resident_bytes(&self) -> u64 {
        self.memory_bytes("VmRSS:")
    }

    /// The peak of the resident memory, in bytes.
    pub fn peak_resident_bytes(&self) -> u64 {
        self.memory_bytes("VmHWM:")
    }

    fn memory_bytes(&self, field: &str) -> u64 {
        let status =
            fs::read_to_string(format!("/proc/{}/status", self.pid())).expect("/proc/PID/status");
        let line = status
            .lines()
            .find(|line| line.starts_with(field))
            .expect(field);
        line.split_whitespace()
            .nth(1)
            .and_then(|kib| kib.parse::<u64>().ok())
            .expect("kB")
            * 1024
    }

    /// The file with its stdout and stderr.
    pub fn log_path(&self) -> &Path {
        &self.log
    }

    /// The last lines of what it wrote.
    pub fn log_tail(&self) -> String {
        let mut tail = Vec::new();
        if let Ok(mut file) = File::open(&self.log) {
            // The seek fails in a shorter file, which is then read from its start.
            let _ = file.seek(SeekFrom::End(-(64 << 10)));
            let _ = file.read_to_end(&mut tail);
        }
        let text = String::from_utf8_lossy(&tail);
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(60)..].join("\n")
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
            if std::thread::panicking() {
                eprintln!("--- the end of the broker's log\n{}\n---", self.log_tail());
            }
        }
    }
}
