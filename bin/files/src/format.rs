//! `trialog format`: what must stand in the log directories before a node's first start.
//!
//! Every file is written beside its place, synced, renamed, and its directory synced: a power cut at any moment leaves a
//! directory that is formatted or is not. `meta.properties`, which makes it formatted, comes last.

pub mod directory_id;
mod discovery;
pub mod journal_dir;
mod release;
mod running_quorum;
mod variable;

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use trialog_base::config::secrets::is_secret;
use trialog_base::config::{Channel, Config};
use trialog_client::Endpoint;
use trialog_client::properties::Override;
use trialog_format::{Format, FormatFile, InitialController, InitialVoters};
use trialog_metadata::features::METADATA_VERSION;
use trialog_metadata::scram_record;
use trialog_sasl::{Mechanism, scram};
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::quoted;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::UserScramCredentialRecord;

use crate::meta_properties::{cluster_of, is_formatted};
use crate::properties::Properties;

/// Where an operator gets the cluster id.
const CLUSTER_ID_HELP: &str = "All nodes need the same cluster id, from -t or the CLUSTER_ID environment variable. For a new cluster, generate it once with `trialog random-uuid`. For an existing one, take it from `trialog status` or from meta.properties of another node";

/// The arguments of `trialog format`.
#[derive(clap::Args)]
pub struct Args {
    /// The node's configuration file, in the format of Kafka's server.properties. Optional if KAFKA_* variables configure the node.
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    settings: Settings,
    /// Let the other nodes decide between --standalone and --no-initial-controllers. Takes the --metrics addresses of all nodes, this one
    /// included; a name may resolve to many. Joins once a node is ready, and starts a cluster only if all nodes run this command on empty disks.
    #[arg(
        long,
        group = "voters",
        requires = "discovery_listener",
        value_name = "HOST:PORT",
        value_delimiter = ','
    )]
    discover: Vec<Endpoint>,
    /// Where this node responds to the other nodes' --discover: the address that it will later pass to --metrics.
    #[arg(long, requires = "discover", value_name = "HOST:PORT")]
    discovery_listener: Option<Endpoint>,
    /// Override a property of the file or the environment. Repeatable.
    #[arg(short = 'X', long = "override", value_name = "NAME=VALUE")]
    overrides: Vec<Override>,
}

/// The flags of Kafka's storage tool, which `STORAGE_FORMAT_ARGS` takes too.
#[derive(clap::Args)]
struct Settings {
    /// The cluster id, which must be the same on every node. `trialog random-uuid` generates one, and `trialog status` shows that of a
    /// running cluster. Default: the id of this node's formatted log directories, else $CLUSTER_ID, else a random id.
    #[arg(short = 't', long, value_name = "ID")]
    cluster_id: Option<String>,
    /// Start a new cluster with this node as its only voter. For a file without controller.quorum.voters. Fails if a bootstrap server
    /// already has a quorum, or another cluster id.
    #[arg(short, long, group = "voters")]
    standalone: bool,
    /// Start a new cluster with these voters, separated by commas. Pass the same list on each of them, and never for a replaced disk.
    #[arg(
        short = 'I',
        long,
        group = "voters",
        value_name = "ID@HOST:PORT:DIRECTORY_ID",
        value_delimiter = ','
    )]
    initial_controllers: Vec<InitialController>,
    /// Join an existing cluster. The node is an observer until it is added to the voters.
    #[arg(short = 'N', long, group = "voters")]
    no_initial_controllers: bool,
    /// Skip log directories that are already formatted.
    #[arg(short = 'g', long)]
    ignore_formatted: bool,
    /// Use the feature levels of this Kafka release, such as 4.0 or 4.0-IV2. Default: the newest.
    #[arg(short, long, value_name = "RELEASE", value_parser = release::level)]
    release_version: Option<i16>,
    /// Set a feature level, such as metadata.version=25. Repeatable.
    #[arg(short, long = "feature", value_name = "NAME=LEVEL", value_parser = feature)]
    features: Vec<(String, i16)>,
    /// Give a new cluster a SCRAM credential: SCRAM-SHA-512=[name=admin,password=SECRET]. Pass the same on every controller. Repeatable.
    #[arg(
        short = 'S',
        long,
        value_name = "MECHANISM=[name=…,password=…]",
        env = "TRIALOG_ADD_SCRAM",
        hide_env_values = true
    )]
    add_scram: Vec<String>,
}

impl Settings {
    /// The levels of `--feature` and `--release-version`.
    fn features(&self) -> Result<Vec<(&str, i16)>, Failure> {
        let features = self.features.iter();
        let mut features = Vec::from_iter(features.map(|(name, level)| (name.as_str(), *level)));
        if let Some(level) = self.release_version {
            if features.iter().any(|(name, _)| *name == METADATA_VERSION) {
                return Err(Failure::usage(
                    "--release-version and --feature both set metadata.version. Pass only one of them.",
                ));
            }
            features.push((METADATA_VERSION, level));
        }
        Ok(features)
    }

    /// `None` if no flag chooses the voters.
    fn voters(&self) -> Option<InitialVoters<'_>> {
        match self.initial_controllers.as_slice() {
            [] if self.standalone => Some(InitialVoters::Standalone),
            [] if self.no_initial_controllers => Some(InitialVoters::None),
            [] => None,
            list => Some(InitialVoters::Listed(list)),
        }
    }
}

fn feature(text: &str) -> Result<(String, i16), String> {
    let (name, level) = text
        .split_once('=')
        .ok_or("expected NAME=LEVEL, such as metadata.version=25")?;
    let level = level
        .parse()
        .map_err(|_| format!("the feature level must be a number, not `{level}`"))?;
    Ok((name.into(), level))
}

/// Formats the log directories.
pub fn run(args: &Args) -> Result<(), Failure> {
    let mut properties = Properties::gather(args.config.as_deref(), &args.overrides)?;
    let config = properties.check()?;
    properties.require_log_dir(&config)?;
    for note in properties.notes(&config) {
        exit::say(format_args!("{note}."));
    }
    let settings = &args.settings;
    let features = settings.features()?;
    let scram = scram_records(&settings.add_scram)?;
    if scram.is_empty() {
        warn_if_scram_is_needed(&config);
    }
    let from_environment = environment_cluster_id();
    let stored = stored_cluster_id(&config);
    let requested = settings.cluster_id.as_ref().or(from_environment.as_ref());
    if let Some((requested, stored)) = requested.zip(stored.as_ref())
        && requested != stored
    {
        exit::say(format_args!("warning: {}", id_mismatch(stored, requested)));
    }
    let chosen = settings.cluster_id.clone().or(stored).or(from_environment);
    let cluster_id = chosen.clone().unwrap_or_else(random_id);
    let voters = match &args.discovery_listener {
        None => settings.voters().unwrap_or(InitialVoters::Static),
        Some(_) if chosen.is_none() => {
            return Err(Failure::usage(format_args!(
                "--discover needs a cluster id. {CLUSTER_ID_HELP}."
            )));
        }
        // A node with any formatted directory already belongs to a cluster.
        Some(_) if !is_new(&config) => InitialVoters::None,
        Some(_)
            if let Some(dir) = config
                .log_dirs()
                .iter()
                .find(|dir| has_logs(Path::new(dir))) =>
        {
            return Err(Failure::failed(format_args!(
                "{dir} has logs but no meta.properties, so --discover does not format it. Restore that file, or empty the directory."
            )));
        }
        Some(listen) => discovery::run(&config, &cluster_id, listen, &args.discover)?,
    };
    for outcome in format(
        &config,
        Some(&cluster_id),
        voters,
        settings.ignore_formatted,
        &features,
        &scram,
    )? {
        exit::print(outcome)?;
    }
    let is_alone =
        settings.standalone || (voters == InitialVoters::Static && !has_other_nodes(&config));
    if chosen.is_none() && !is_alone {
        exit::say(format_args!(
            "warning: no cluster id was given, so this node got a random one, but it is not the only node.\n\
             If this is the first node of a new cluster, format the others with `-t {cluster_id}`. Otherwise empty the log directories that were just formatted, and format again with the cluster's id.\n\
             {CLUSTER_ID_HELP}."
        ));
    }
    Ok(())
}

fn warn_if_scram_is_needed(config: &Config) {
    let uses_scram =
        |channel| matches!(config.channel_mechanism(channel), Some(Mechanism::Scram(_)));
    if config.roles().controller
        && has_other_nodes(config)
        && (uses_scram(Channel::Controller) || uses_scram(Channel::InterBroker))
    {
        exit::say(
            "warning: the nodes log in to each other with SCRAM. A new cluster needs their credential from --add-scram.",
        );
    }
}

/// Parses `--add-scram` here, because clap's error would repeat the password.
fn scram_records(arguments: &[String]) -> Result<Vec<UserScramCredentialRecord>, Failure> {
    let record = |argument: &String| {
        let (name, hash, credential) = scram::parse_argument(argument, &rand::random())
            .map_err(|why| Failure::usage(format_args!("--add-scram: {why}.")))?;
        Ok(scram_record(name.into(), hash, credential))
    };
    arguments.iter().map(record).collect()
}

/// Formats what is not formatted, for `trialog dev`.
pub fn if_needed(config: &Config, cluster_id: Option<&str>) -> Result<(), Failure> {
    let all_formatted = config
        .log_dirs()
        .iter()
        .all(|dir| is_formatted(Path::new(dir)));
    if !all_formatted {
        let voters = match default_voters(config) {
            InitialVoters::Static if needs_voters_flag(config) => InitialVoters::Standalone,
            voters => voters,
        };
        format(config, cluster_id, voters, true, &[], &[])?;
    }
    Ok(())
}

/// Formats a new node for `trialog start`, if it has a cluster id or the environment alone configures a single node.
///
/// Never formats a directory beside a formatted one: it may be the mount point of a missing disk.
pub fn on_first_start(config: &Config, has_file: bool) -> Result<(), Failure> {
    let settings = variable::read()?;
    let requested = settings.cluster_id.clone().or_else(environment_cluster_id);
    if let Some((requested, stored)) = requested.as_ref().zip(stored_cluster_id(config))
        && *requested != stored
    {
        let message = id_mismatch(&stored, requested);
        if !has_file {
            return Err(Failure::config(message));
        }
        tracing::warn!("Ignoring CLUSTER_ID: {message}");
    }
    let is_alone = (config.voters().len() == 1 || settings.standalone) && !has_other_nodes(config);
    if is_new(config) && (requested.is_some() || (is_alone && !has_file)) {
        let voters = settings.voters().unwrap_or(default_voters(config));
        for outcome in format(
            config,
            requested.as_deref(),
            voters,
            false,
            &settings.features()?,
            &scram_records(&settings.add_scram)?,
        )? {
            tracing::info!("{outcome}");
        }
    }
    if has_other_nodes(config) && (settings.standalone || !settings.initial_controllers.is_empty())
    {
        tracing::warn!(
            "STORAGE_FORMAT_ARGS creates the quorum whenever this node starts with an empty disk, which can lose metadata. Once the cluster runs, set it to --no-initial-controllers."
        );
    }
    Ok(())
}

fn is_new(config: &Config) -> bool {
    let mut dirs = config.log_dirs().iter();
    !dirs.any(|dir| is_formatted(Path::new(dir)))
}

/// Only the operator may start a new dynamic quorum, but a controller that adds itself to one needs no flag.
fn default_voters(config: &Config) -> InitialVoters<'static> {
    match config.controller_quorum_auto_join_enable() && has_other_nodes(config) {
        true => InitialVoters::None,
        false => InitialVoters::Static,
    }
}

fn needs_voters_flag(config: &Config) -> bool {
    config.voters().is_empty() && config.roles().controller
}

fn environment_cluster_id() -> Option<String> {
    std::env::var("CLUSTER_ID").ok().filter(|id| !id.is_empty())
}

fn id_mismatch(stored: &str, requested: &str) -> String {
    format!(
        "cluster id mismatch: this node is already formatted for cluster {stored}, not {requested}. To move it to {requested}, empty all its log directories, which deletes their data, and format again."
    )
}

/// Instructions for formatting an unformatted node.
pub fn instructions(config: &Config, file: Option<&Path>, overrides: &[Override]) -> String {
    let mut command = command(config, file, overrides);
    // The service could not use the files of root.
    if let Some(user) = trialog_platform::systemd::service_user() {
        command = format!("runuser -u {} -- {command}", quoted(&user));
    }
    match has_other_nodes(config) && stored_cluster_id(config).is_none() {
        true if file.is_none() && std::env::var_os(variable::NAME).is_some() => {
            format!("set CLUSTER_ID to format it at startup. {CLUSTER_ID_HELP}")
        }
        true if needs_voters_flag(config) => format!(
            "run `{command} -t ID` first to join a running cluster. For a new cluster, use --standalone or --initial-controllers instead. {CLUSTER_ID_HELP}"
        ),
        true if file.is_none() => {
            format!("set CLUSTER_ID to format it at startup. {CLUSTER_ID_HELP}")
        }
        true => format!("run `{command} -t ID` first. {CLUSTER_ID_HELP}"),
        false => format!("run `{command}` first"),
    }
}

/// Whether the properties name another controller.
pub(crate) fn has_other_nodes(config: &Config) -> bool {
    if !config.voters().is_empty() {
        return config
            .voters()
            .iter()
            .any(|voter| voter.id != config.node_id());
    }
    let is_local = |(host, port): &(String, u16)| {
        let is_loopback = ["localhost", "127.0.0.1", "::1"].contains(&host.as_str());
        let mut listeners = config.advertised_controller_listeners().iter();
        listeners.any(|listener| {
            [*port, 0].contains(&listener.port) && (is_loopback || listener.host == *host)
        })
    };
    !config.bootstrap_servers().iter().all(is_local)
}

fn stored_cluster_id(config: &Config) -> Option<String> {
    config
        .log_dirs()
        .iter()
        .find_map(|dir| cluster_of(Path::new(dir)))
}

/// The command that formats what `config` needs and is not formatted, for a node that is started from `file` with these overrides.
fn command(config: &Config, file: Option<&Path>, overrides: &[Override]) -> String {
    let mut command = "trialog format".to_owned();
    if let Some(file) = file {
        command += &format!(" -c {}", quoted(&file.display().to_string()));
    }
    for flag in overrides {
        let shown = match is_secret(flag.name())
            || trialog_sasl::url::is_secret(flag.name(), flag.value())
        {
            true => format!("{}=[hidden]", flag.name()),
            false => flag.to_string(),
        };
        command += &format!(" -X {}", quoted(&shown));
    }
    if needs_voters_flag(config) {
        // A node that has lost only its metadata belongs to a cluster, which may have grown since its properties were written.
        let metadata = Path::new(&config.log_dirs()[config.metadata_log_dir()]);
        let has_lost_metadata = stored_cluster_id(config).is_some() && !is_formatted(metadata);
        command += match has_other_nodes(config) || has_lost_metadata {
            true => " --no-initial-controllers",
            false => " --standalone",
        };
    }
    if let Some(formatted) = config
        .log_dirs()
        .iter()
        .find(|dir| is_formatted(Path::new(dir)))
    {
        // Formatted beside others: for the same cluster, and without touching them.
        if let Some(id) = cluster_of(Path::new(formatted)) {
            command += &format!(" -t {}", quoted(&id));
        }
        command += " --ignore-formatted";
    }
    command
}

fn format(
    config: &Config,
    cluster_id: Option<&str>,
    voters: InitialVoters<'_>,
    ignore_formatted: bool,
    features: &[(&str, i16)],
    scram: &[UserScramCredentialRecord],
) -> Result<Vec<String>, Failure> {
    let dirs: Vec<&Path> = config.log_dirs().iter().map(Path::new).collect();
    if let Some(dir) = dirs
        .iter()
        .find(|dir| is_formatted(dir) && !ignore_formatted)
    {
        return Err(Failure::failed(format_args!(
            "the log directory {} is already formatted. Use --ignore-formatted to skip it and format the others. To discard its data, delete it first.",
            dir.display()
        )));
    }
    if matches!(voters, InitialVoters::Standalone | InitialVoters::Listed(_))
        && !is_formatted(dirs[config.metadata_log_dir()])
        && let Some(dir) = dirs.iter().find(|dir| has_partitions(dir))
    {
        return Err(Failure::failed(format_args!(
            "{} holds partitions of an existing cluster, so this node must not start a new quorum. Format it with --no-initial-controllers, and list the other controllers in controller.quorum.bootstrap.servers. If the quorum is lost, then see `trialog recover --help`.",
            dir.display()
        )));
    }
    // A directory beside formatted ones belongs to their cluster.
    let cluster_id = cluster_id
        .map(str::to_owned)
        .or_else(|| stored_cluster_id(config))
        .unwrap_or_else(random_id);
    let mut directory_ids: Vec<Uuid> = dirs
        .iter()
        .map(|_| Uuid::random_from(rand::random()))
        .collect();
    if let InitialVoters::Listed(list) = voters
        && let Some(local) = list.iter().find(|item| item.id.0 == config.node_id())
    {
        directory_ids[config.metadata_log_dir()] = local.directory;
    }
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    let files = Format {
        features,
        voters,
        scram,
        now_ms: i64::try_from(now.as_millis()).unwrap_or(i64::MAX),
        ..Format::new(config, &cluster_id, &directory_ids)
    }
    .files()
    .map_err(|why| Failure::config(format_args!("cannot format: {why}.")))?;
    if voters == InitialVoters::Standalone
        && !is_formatted(dirs[config.metadata_log_dir()])
        && has_other_nodes(config)
    {
        running_quorum::require_none(config, &cluster_id)?;
    }
    if !dirs.iter().all(|dir| is_formatted(dir)) {
        journal_dir::create(config)?;
    }
    let mut outcomes = Vec::new();
    for (dir, files) in dirs.into_iter().zip(files) {
        let shown = dir.display();
        if is_formatted(dir) {
            outcomes.push(format!("Skipped {shown}: it is already formatted."));
            continue;
        }
        write_all(dir, &files).map_err(|error| {
            Failure::failed(format_args!(
                "cannot format {shown}: {error}. Check the permissions and the free disk space, then format again."
            ))
        })?;
        outcomes.push(format!("Formatted {shown} for cluster {cluster_id}."));
    }
    Ok(outcomes)
}

fn has_partitions(dir: &Path) -> bool {
    is_formatted(dir) && has_logs(dir)
}

fn has_logs(dir: &Path) -> bool {
    let mut entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.any(|entry| entry.path().join("partition.metadata").exists())
}

/// Writes the files into `dir`, which is created if needed, and syncs them.
pub(crate) fn write_all(dir: &Path, files: &[FormatFile]) -> io::Result<()> {
    make_directory(dir)?;
    for file in files {
        let parent = match &file.dir {
            Some(name) => dir.join(name.as_str()),
            None => dir.to_owned(),
        };
        make_directory(&parent)?;
        let path = parent.join(file.name.as_str());
        let beside = parent.join(format!("{}.tmp", file.name));
        let mut writing = File::create(&beside)?;
        writing.write_all(&file.content)?;
        writing.sync_all()?;
        fs::rename(&beside, &path)?;
        sync_directory(&parent)?;
    }
    Ok(())
}

/// Makes a directory and those above it, each entry durable.
fn make_directory(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    let above = match dir.parent() {
        Some(above) if !above.as_os_str().is_empty() => above,
        _ => Path::new("."),
    };
    make_directory(above)?;
    match fs::create_dir(dir) {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        Err(error) => return Err(error),
    }
    sync_directory(above)
}

/// Makes the entries of a directory durable.
pub(crate) fn sync_directory(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// A cluster id; like Kafka's, none that a command line would take for a flag.
pub fn random_id() -> String {
    loop {
        let id = Uuid::random_from(rand::random()).to_string();
        if !id.starts_with('-') {
            return id;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta_properties::META_PROPERTIES;

    #[test]
    fn the_command_is_the_one_that_works() {
        let home = tempfile::tempdir().expect("a directory");
        let (one, two) = (home.path().join("one"), home.path().join("two"));
        let (one, two) = (one.display().to_string(), two.display().to_string());
        let config = Config::single(1, &[&one, &two], &[]).expect("valid");
        let file = Some(Path::new("a b.properties"));
        let flag: Override = "log.dirs=it's".parse().expect("valid");
        assert_eq!(
            command(&config, file, &[flag]),
            r#"trialog format -c 'a b.properties' -X "log.dirs=it's""#
        );
        format(&config, Some("own"), InitialVoters::Static, false, &[], &[]).expect("formatted");
        fs::remove_dir_all(&two).expect("removed");
        assert_eq!(
            command(&config, Some(Path::new("server.properties")), &[]),
            "trialog format -c server.properties -t own --ignore-formatted"
        );
        let dynamic = [
            ("controller.quorum.voters", ""),
            ("controller.quorum.bootstrap.servers", "127.0.0.1:9093"),
        ];
        let config = Config::single(1, &[&two], &dynamic).expect("valid");
        assert_eq!(
            command(&config, Some(Path::new("server.properties")), &[]),
            "trialog format -c server.properties --standalone"
        );
    }

    #[test]
    fn a_directory_is_formatted_once_and_completely() {
        let home = tempfile::tempdir().expect("a directory");
        let (one, two) = (home.path().join("deep/one"), home.path().join("two"));
        let (one, two) = (one.display().to_string(), two.display().to_string());
        let config = Config::single(1, &[&one, &two], &[]).expect("valid");
        let outcomes = format(
            &config,
            Some("cluster"),
            InitialVoters::Static,
            false,
            &[],
            &[],
        )
        .expect("formatted");
        assert_eq!(outcomes.len(), 2);
        for dir in [&one, &two] {
            let mut names: Vec<String> = fs::read_dir(dir)
                .expect("a listing")
                .map(|entry| {
                    entry
                        .expect("an entry")
                        .file_name()
                        .into_string()
                        .expect("text")
                })
                .collect();
            names.sort();
            assert_eq!(names, ["bootstrap.checkpoint", META_PROPERTIES]);
        }
        let text =
            |dir: &str| fs::read_to_string(Path::new(dir).join(META_PROPERTIES)).expect("it");
        assert!(text(&one).contains("cluster.id=cluster\n"));
        assert_ne!(text(&one), text(&two), "a directory id of its own each");

        let again = format(
            &config,
            Some("cluster"),
            InitialVoters::Static,
            false,
            &[],
            &[],
        )
        .expect_err("formatted already");
        assert!(
            again.message.contains("--ignore-formatted"),
            "{}",
            again.message
        );
        let before = text(&one);
        fs::remove_dir_all(&two).expect("removed");
        format(&config, None, InitialVoters::Static, true, &[], &[]).expect("the other one");
        assert_eq!(text(&one), before);
        assert!(text(&two).contains("cluster.id=cluster\n"));
    }
}
