//! Runs one node: opens what its configuration names, steps it until it halts, and passes on the operator's signals.

use std::ffi::{OsStr, OsString};
use std::io::ErrorKind;
use std::num::NonZeroU64;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use tokio::sync::{mpsc, oneshot};
use trialog_base::config::{Config, binding};
use trialog_base::io::{Boot, Halt, JournalDirBoot, ListenerBoot, LogDirBoot};
use trialog_client::Endpoint;
use trialog_core::api::connection_quotas::ListenerRole;
use trialog_core::node::Node;
use trialog_files::recover::{corrupt_metadata, lost_metadata};
use trialog_files::{format, meta_properties};
use trialog_net::admission::ConnectionLimits;
use trialog_net::disk::files::FileDisk;
use trialog_net::disk::fingerprint;
use trialog_net::driver::{self, Ended, Hooks, Stop, Witness, World};
use trialog_net::frame_memory::FrameLimits;
use trialog_net::listen;
use trialog_net::recorder::{LastPage, Origin, Recorder};
use trialog_net::tls::Tls;
use trialog_net::{machine, metrics};
use trialog_objects::Objects;
use trialog_platform::allocator::ThreadCache;
use trialog_platform::systemd;
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::signals;
use trialog_wire::ids::DirId;

use crate::logging::LogFormat;
use crate::runtime::{self, IoDriver};
use crate::{listeners, permissions, security};

/// The end of the recording, if there is one.
static LAST_PAGE: OnceLock<LastPage> = OnceLock::new();

/// The flags that `trialog start` and `trialog dev` share.
#[derive(clap::Args, Clone)]
pub struct Options {
    /// Serve Prometheus metrics at /metrics, and health checks at /livez and /readyz. The nodes of `dev -n` also use the following ports.
    #[arg(long, value_name = "HOST:PORT", env = "TRIALOG_METRICS")]
    pub metrics: Option<Endpoint>,
    /// The format of the log on stderr.
    #[arg(
        long,
        value_name = "FORMAT",
        default_value = "text",
        env = "TRIALOG_LOG_FORMAT"
    )]
    pub log_format: LogFormat,
    /// The driver for disk I/O.
    #[arg(
        long,
        value_name = "DRIVER",
        default_value = "auto",
        env = "TRIALOG_IO"
    )]
    io: IoDriver,
    /// The number of nodes that divide the machine's memory among them.
    #[arg(long, hide = true, default_value = "1")]
    memory_shared_by: NonZeroU64,
    #[command(flatten)]
    recording: Recording,
}

impl Options {
    /// The same flags for node `id` of a development cluster, except `--metrics`.
    pub fn of_node(&self, id: u16) -> Vec<OsString> {
        let mut arguments = self.recording.of_node(id);
        arguments.push(self.io.flag().into());
        arguments.push(match self.log_format {
            LogFormat::Text => "--log-format=text".into(),
            LogFormat::Json => "--log-format=json".into(),
        });
        arguments
    }
}

/// Where to record.
#[derive(clap::Args, Clone, Default)]
pub struct Recording {
    /// Record the node's inputs in DIR, so that `trialog sim replay DIR` can reproduce this run.
    /// Record keys, values, headers and passwords are left out.
    #[arg(long, value_name = "DIR")]
    record: Option<PathBuf>,
    /// Keep record keys, values and headers in the recording. Passwords are still left out.
    #[arg(long, requires = "record")]
    record_payloads: bool,
}

impl Recording {
    /// The arguments by which one of several nodes does the same in a directory of its own.
    pub fn of_node(&self, id: u16) -> Vec<OsString> {
        let Some(dir) = &self.record else {
            return Vec::new();
        };
        let dir = dir.join(format!("node{id}")).into_os_string();
        let mut arguments = vec!["--record".into(), dir];
        if self.record_payloads {
            arguments.push("--record-payloads".into());
        }
        arguments
    }
}

/// The node to run, and its options.
pub struct Serve {
    /// The node's configuration.
    pub config: Config,
    /// Notes on the configuration, to log at startup.
    pub notes: Vec<String>,
    /// The advice for a log directory that does not exist or is not formatted.
    pub unformatted: String,
    /// Whether listeners without a host bind to all interfaces.
    pub bind_all: bool,
    /// The command-line flags.
    pub options: Options,
    /// Called once when the node serves clients, with its listeners.
    pub ready: Option<Box<dyn FnOnce(&[ListenerBoot])>>,
}

/// Runs the node to its end.
pub fn run(serve: Serve) -> Result<(), Failure> {
    exit::at_panic(|| {
        if let Some(page) = LAST_PAGE.get() {
            page.write();
        }
        exit::say(
            "the node stopped on an internal error, which is a bug: please report the lines above. Restart the node to recover its logs.",
        );
    });
    for note in &serve.notes {
        tracing::warn!("{note}.");
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| {
            Failure::failed(format_args!(
                "cannot start the I/O runtime: {error}. Check `ulimit -n`."
            ))
        })?;
    let _cache = ThreadCache::enable();
    let result = runtime.block_on(node(serve));
    // Dropping the runtime would wait for DNS lookups in flight.
    runtime.shutdown_background();
    result
}

async fn node(serve: Serve) -> Result<(), Failure> {
    let config = runtime::memory::plan(serve.config, serve.options.memory_shared_by);
    let tls = Tls::load(&config, machine::cores()).map_err(Failure::config)?;
    let sasl = security::start(&config)?;
    let objects = Objects::start(&config, machine::cores()).map_err(Failure::config)?;
    let mut roots = Vec::new();
    for (n, path) in (0..).zip(config.log_dirs()) {
        let root = PathBuf::from(path);
        let why = match std::fs::metadata(root.join(meta_properties::META_PROPERTIES)) {
            Err(error) if error.kind() == ErrorKind::NotFound => match root.exists() {
                true => "is not formatted",
                false => "does not exist",
            },
            // The disk layer finds any other fault of the directory: the node may do without this
            // directory.
            Ok(_) | Err(_) => "",
        };
        if !why.is_empty() {
            let message = format!("the log directory {path} {why}: {}.", serve.unformatted);
            // systemd would restart a new node forever. Any other node may wait for a late mount.
            let mut dirs = config.log_dirs().iter().map(Path::new);
            if dirs.all(|dir| {
                systemd::is_in_state_directory(dir) && !meta_properties::is_formatted(dir)
            }) {
                return Err(Failure::config(message));
            }
            return Err(Failure::failed(message));
        }
        roots.push((DirId(n), root));
    }
    let journal_dir = format::journal_dir::require(&config)?;
    let journal_root = journal_dir.map(|path| (DirId(roots.len() as u64), absolute(path)));
    lost_metadata::check(&config)?;
    let tuning = runtime::tune(&config, serve.options.io)?;
    let for_log_dirs = tuning.disk.descriptors(roots.len(), journal_root.is_some());
    let for_metrics = serve
        .options
        .metrics
        .as_ref()
        .map_or(0, |_| metrics::DESCRIPTORS);
    let descriptors = machine::descriptors(for_log_dirs + for_metrics, config.listeners().len());
    let disk = FileDisk::open_with_journal(
        &roots,
        journal_root.as_ref(),
        descriptors.files,
        tuning.disk,
    )
    .map_err(Failure::failed)?;
    let log_dirs = prepare_log_dirs(&config, &disk, &roots, journal_root.as_ref());
    let listens = binding::to_bind(&config, serve.bind_all);
    let (listeners, bound) = listen::bind(&listens).await.map_err(Failure::failed)?;
    listeners::warn_if_unreachable(&config, &bound);
    let published = listeners::published(&config, &bound);
    if config.roles().broker {
        tracing::info!("Advertised listeners: {}.", advertised(&config, &published));
    }
    let boot = Boot {
        boot_id: machine::boot_id(),
        log_dirs,
        listeners: published,
        journal_dir: journal_root.map(|(dir, path)| JournalDirBoot {
            dir,
            path: path.display().to_string(),
        }),
    };
    let seed: [u8; 32] = rand::random();
    let witness = record(&serve.options.recording, &config, seed, &boot)?;
    let (ready, is_ready) = oneshot::channel();
    let mut world = World {
        listeners,
        disk: Box::new(disk),
        stop: stop_requests()?,
        connection_limits: ConnectionLimits {
            shared: descriptors.connections,
            reserve: descriptors.reserve,
            listeners: ListenerRole::all(&config),
        },
        frame_limits: FrameLimits::of(&config),
        sockets: tuning.sockets,
        threads: runtime::start_threads(&config, &tuning, sasl, tls, objects)?,
        hooks: Hooks {
            witness,
            ready: Some(ready),
            disk_usage: Some(
                trialog_net::disk_usage::watch(&boot)
                    .map_err(|error| Failure::failed(format!("cannot start a thread: {error}")))?,
            ),
            ..Hooks::default()
        },
    };
    if let Some(endpoint) = &serve.options.metrics {
        serve_metrics(endpoint, &config, &mut world.hooks)?;
    }
    let node = Node::new(config.clone(), seed, boot);
    let announce = async {
        if is_ready.await.is_ok() {
            systemd::notify("READY=1\n");
            if let Some(on_ready) = serve.ready {
                on_ready(&bound);
            }
        }
        std::future::pending().await
    };
    // The runtime calls `epoll_wait` before each poll of its main future, but not between tasks.
    let driver = tokio::spawn(driver::run(node, world));
    let (ended, disk) = tokio::select! {
        ended = driver => ended.expect("a panic ends the process"),
        never = announce => never,
    };
    // Do not wait for a stalled device: its threads, and the locks on the directories, end with the process.
    disk.abandon();
    match ended {
        Ended::Halted(Halt::Clean) => {
            tracing::info!("Stopped: everything is synced.");
            Ok(())
        }
        Ended::Halted(Halt::Fatal(message)) => {
            if let Err(failure) = restart_if_metadata_is_corrupt(&config, &message) {
                tracing::error!("{}", failure.message);
            }
            Err(Failure::failed(message))
        }
        Ended::Halted(Halt::Misconfigured(message)) => Err(Failure::config(message)),
        Ended::Forced => Err(Failure::failed(
            "a second signal interrupted the controlled shutdown. The node will recover its logs at the next start.",
        )),
    }
}

/// Prepares the directories that `disk` has opened, and describes all log directories to the node.
fn prepare_log_dirs(
    config: &Config,
    disk: &FileDisk,
    roots: &[(DirId, PathBuf)],
    journal_root: Option<&(DirId, PathBuf)>,
) -> Vec<LogDirBoot> {
    let journal_root = journal_root.filter(|(dir, _)| disk.has_opened(*dir));
    let journal_dir = journal_root.map(|(_, path)| path.as_path());
    if let Some(path) = journal_dir {
        permissions::restrict_directory(path);
    }
    Vec::from_iter(roots.iter().map(|(dir, path)| {
        if !disk.has_opened(*dir) {
            return fingerprint::describe_unopened(*dir, &absolute(path));
        }
        permissions::restrict_directory(path);
        format::directory_id::add_if_missing(path, config.node_id());
        fingerprint::describe(*dir, &absolute(path), journal_dir)
    }))
}

/// Replaces this process with one that fetches the metadata log again. That happens only once, so a
/// disk that corrupts every copy does not fill up with them.
fn restart_if_metadata_is_corrupt(config: &Config, cause: &str) -> Result<(), Failure> {
    const HAS_RESTARTED: &str = "_TRIALOG_REFETCHES_METADATA";
    if std::env::var_os(HAS_RESTARTED).is_some() {
        return Ok(());
    }
    let Some(kept) = corrupt_metadata::set_aside(config)? else {
        return Ok(());
    };
    tracing::error!(
        "The metadata log is corrupt ({cause}). The node starts again, and fetches it from the controllers: no command is needed. Check the disk, and then remove the old log, {}.",
        kept.display()
    );
    crate::logging::flush();
    let error = match std::env::current_exe() {
        Ok(binary) => Command::new(binary)
            .args(std::env::args_os().skip(1))
            .env(HAS_RESTARTED, "1")
            .exec(),
        Err(error) => error,
    };
    Err(Failure::failed(format_args!(
        "cannot start again: {error}. Start the node."
    )))
}

/// The path as Kafka reports it: absolute and without redundant slashes, but with its `.`, `..` and symbolic links.
fn absolute(path: &Path) -> PathBuf {
    let joined = std::env::current_dir().unwrap_or_default().join(path);
    let names = joined.as_os_str().as_bytes().split(|byte| *byte == b'/');
    let mut absolute = PathBuf::from(if joined.has_root() { "/" } else { "" });
    absolute.extend(names.filter(|name| !name.is_empty()).map(OsStr::from_bytes));
    absolute
}

fn serve_metrics(
    endpoint: &Endpoint,
    config: &Config,
    hooks: &mut Hooks<Node>,
) -> Result<(), Failure> {
    let bound =
        metrics::serve((&endpoint.host, endpoint.port), config, hooks).map_err(|error| {
            Failure::failed(format_args!(
                "cannot serve metrics on {endpoint}: {error}. Pass another address to --metrics."
            ))
        })?;
    tracing::info!("Serving metrics at http://{bound}/metrics");
    Ok(())
}

/// The addresses that Metadata responses give for this broker.
fn advertised(config: &Config, bound: &[ListenerBoot]) -> String {
    let listeners = config.advertised_listeners().iter().map(|listener| {
        let listener = listener.clone();
        let boot = bound.iter().find(|boot| boot.name == listener.name);
        match boot {
            Some(boot) => listener.bound_to(&boot.host, boot.port).to_string(),
            None => listener.to_string(),
        }
    });
    listeners.collect::<Vec<_>>().join(", ")
}

/// The recorder, if recording is enabled.
fn record(
    recording: &Recording,
    config: &Config,
    seed: [u8; 32],
    boot: &Boot,
) -> Result<Option<Box<dyn Witness>>, Failure> {
    let Some(dir) = &recording.record else {
        return Ok(None);
    };
    let origin = Origin {
        version: env!("CARGO_PKG_VERSION").into(),
        payloads: recording.record_payloads,
        properties: config.to_recorded(),
        seed,
        boot: boot.clone(),
    };
    let recorder = Recorder::create(dir, &origin).and_then(Recorder::in_background);
    let recorder = recorder.map_err(|error| {
        Failure::failed(format_args!(
            "cannot record in {}: {error}. Pass a writable directory to --record.",
            dir.display()
        ))
    })?;
    tracing::info!(
        "Recording to {}. Replay it with: trialog sim replay {}",
        recorder.path().display(),
        dir.display()
    );
    // A process runs one node.
    let _ = LAST_PAGE.set(recorder.last_page());
    Ok(Some(Box::new(recorder)))
}

/// Turns stop signals into requests to the driver.
fn stop_requests() -> Result<mpsc::Receiver<Stop>, Failure> {
    let (sender, receiver) = mpsc::channel(4);
    signals::spawn_handler(move || {
        systemd::notify("STOPPING=1\n");
        // The channel is full or closed only if the node is already stopping.
        let _ = sender.try_send(Stop::Gracefully);
    })?;
    Ok(receiver)
}
