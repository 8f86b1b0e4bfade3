//! The properties of a node from all sources: the command line overrides the environment, which overrides the file. Each property keeps its
//! source, so that an error message can point to it.

mod directories;
mod environment;
mod literals;
mod near_misses;
mod secrets;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use trialog_base::config::{Config, LogConfig, flush, properties, unknown, zookeeper};
use trialog_client::properties::{Override, providers, text};
use trialog_terminal::exit::Failure;

use crate::meta_properties;

pub use environment::{name_of, variables};

/// Kafka's names for one setting: it takes the later one where both are set.
const ONE_SETTING: &[&[&str]] = &[
    &["broker.id", "node.id"],
    &["log.dir", "log.dirs"],
    &[
        "log.retention.hours",
        "log.retention.minutes",
        "log.retention.ms",
    ],
    &["log.roll.hours", "log.roll.ms"],
    &["log.roll.jitter.hours", "log.roll.jitter.ms"],
    &[
        "inter.broker.listener.name",
        "security.inter.broker.protocol",
    ],
];

const JAAS: &str = "sasl.jaas.config";

/// All names of the setting that `name` is for; none if it has no other.
fn names_of_setting(name: &str) -> &'static [&'static str] {
    let mut settings = ONE_SETTING.iter();
    settings
        .find(|names| names.contains(&name))
        .copied()
        .unwrap_or_default()
}

/// Where a property was set.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Source {
    /// On this line of the file, from 1.
    Line(usize),
    /// By this variable.
    Environment(String),
    CommandLine,
}

/// All properties of a node.
#[derive(Clone, Debug, Default)]
pub struct Properties {
    values: BTreeMap<String, String>,
    /// The source of each property that the user set. The others are the command's defaults.
    sources: BTreeMap<String, Source>,
    file: Option<PathBuf>,
    /// Log directories and logins as Apache Kafka reads them in the file.
    kafkas: BTreeMap<String, String>,
    /// Notes about the log directories, for the operator.
    notes: Vec<String>,
}

impl From<BTreeMap<String, String>> for Properties {
    fn from(values: BTreeMap<String, String>) -> Properties {
        Properties {
            values,
            ..Properties::default()
        }
    }
}

impl Properties {
    /// Combines the optional file, the environment and the command line.
    pub fn gather(file: Option<&Path>, overrides: &[Override]) -> Result<Properties, Failure> {
        if let Some(path) = file {
            return Properties::load(path, overrides);
        }
        let properties = Properties::default().under(variables(), overrides);
        if properties.values.is_empty() {
            return Err(Failure::usage(
                "the node has no configuration. Pass a server.properties file, set KAFKA_* environment variables, or try `trialog dev`.",
            ));
        }
        Ok(properties)
    }

    /// Reads `path` and puts the environment and the command line on top.
    fn load(path: &Path, overrides: &[Override]) -> Result<Properties, Failure> {
        let shown = path.display();
        let bytes = std::fs::read(path).map_err(|error| {
            Failure::config(format_args!(
                "cannot read the configuration {shown}: {error}. Give the path of a server.properties, or try `trialog dev`."
            ))
        })?;
        let text = text::decode(&bytes).map_err(|why| {
            Failure::config(format_args!(
                "the configuration {shown} is not a text file: {why}. Give the path of a server.properties."
            ))
        })?;
        let entries = properties::entries(&text).map_err(|error| {
            Failure::config(format_args!(
                "the configuration {shown} is malformed on line {}, {error}. Correct it there.",
                error.line
            ))
        })?;
        let mut kafkas = properties::read(&text::as_java_reads(&bytes)).unwrap_or_default();
        kafkas
            .retain(|name, _| directories::NAMES.contains(&name.as_str()) || name.ends_with(JAAS));
        let mut properties = Properties {
            file: Some(path.to_owned()),
            kafkas,
            ..Properties::default()
        };
        for entry in entries {
            properties.insert(entry.name, entry.value, Source::Line(entry.line));
        }
        Ok(properties.under(variables(), overrides))
    }

    /// Applies the environment and the command line on top.
    pub fn under(
        mut self,
        environment: impl Iterator<Item = (String, String)>,
        overrides: &[Override],
    ) -> Properties {
        for (variable, name, value) in environment::named(environment) {
            self.insert(name, value, Source::Environment(variable));
        }
        // A flag is not lost to another name of the same setting.
        for flag in overrides {
            let names = names_of_setting(flag.name());
            self.retain(|name| !names.contains(&name));
        }
        for flag in overrides {
            self.insert(flag.name().into(), flag.value().into(), Source::CommandLine);
        }
        self
    }

    fn insert(&mut self, name: String, value: String, source: Source) {
        // Drop the command's default under every name of this setting.
        for other in names_of_setting(&name) {
            if !self.sources.contains_key(*other) {
                self.values.remove(*other);
            }
        }
        self.sources.insert(name.clone(), source);
        self.values.insert(name, value);
    }

    /// Sets a property that the command chooses by itself.
    pub fn set(&mut self, name: &str, value: impl Into<String>) {
        self.sources.remove(name);
        self.values.insert(name.to_owned(), value.into());
    }

    /// The value of a property.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    /// Keeps only the properties whose names satisfy `fits`.
    pub fn retain(&mut self, mut fits: impl FnMut(&str) -> bool) {
        self.values.retain(|name, _| fits(name));
    }

    /// The text of a file that is read as these properties.
    pub fn text(&self) -> String {
        text::write(&self.values)
    }

    /// Names each log directory as it is on the disk, and once.
    fn find_directories(&mut self) -> Result<(), String> {
        for name in directories::NAMES.iter().copied() {
            let Some(ours) = self.values.get(name) else {
                continue;
            };
            let kafkas = match self.sources.get(name) {
                Some(Source::Line(_)) => self
                    .kafkas
                    .get(name)
                    .filter(|text| !text.contains("${"))
                    .cloned(),
                Some(Source::Environment(_)) => Some(directories::as_latin_1(ours)),
                Some(Source::CommandLine) | None => None,
            };
            if let Some(kafkas) = kafkas.filter(|kafkas| kafkas != ours) {
                let found = directories::on_disk(ours, &kafkas);
                let found = found.map_err(|why| self.at(name, &format!("{name}: {why}")))?;
                self.values.insert(name.to_owned(), found);
            }
        }
        let named = ["log.dirs", "log.dir"];
        let Some(name) = named.into_iter().find(|name| self.get(name).is_some()) else {
            return Ok(());
        };
        let (list, notes) = directories::once_each(&self.values[name]);
        if !notes.is_empty() {
            let notes = notes.iter();
            self.notes = notes
                .map(|note| self.at(name, &format!("{name}: {note}")))
                .collect();
            self.values.insert(name.to_owned(), list.clone());
        }
        const METADATA: &str = "metadata.log.dir";
        if let Some(metadata) = self.get(METADATA)
            && let Some(known) = directories::name_in(&list, metadata)
        {
            self.values.insert(METADATA.to_owned(), known.to_owned());
        }
        const CORDONED: &str = "cordoned.log.dirs";
        if let Some(cordoned) = self
            .get(CORDONED)
            .filter(|cordoned| !cordoned.trim().is_empty())
        {
            let entries = cordoned.split(',');
            let entries = entries.map(|entry| directories::name_in(&list, entry).unwrap_or(entry));
            let cordoned = Vec::from_iter(entries).join(",");
            self.values.insert(CORDONED.to_owned(), cordoned);
        }
        Ok(())
    }

    /// Validates the properties, and reports all errors at once.
    pub fn check(&mut self) -> Result<Config, Failure> {
        providers::resolve(&mut self.values).map_err(|(name, why)| {
            let why = self.at(&name, &format!("{name}: {why}"));
            Failure::config(format_args!("the configuration is invalid:\n{why}."))
        })?;
        self.resolve_secret_files()
            .and_then(|()| self.find_directories())
            .map_err(|why| {
                Failure::config(format_args!("the configuration is invalid:\n{why}."))
            })?;
        let errors = match Config::parse(&self.values) {
            Ok(config) => return self.reject_near_misses(&config).map(|()| config),
            Err(errors) => errors.0,
        };
        let has_zookeeper = zookeeper::is_configured(&self.values);
        let mut faults: Vec<String> = errors
            .into_iter()
            .filter(|error| !has_zookeeper || self.is_explicit(&error.name))
            .filter(|error| !self.is_echo(&error.name))
            .map(|error| self.at(&error.name, &(error.message + &self.advice(&error.name))))
            .collect();
        // An unknown name may be a misspelling of a property that is missing.
        let unknown = self.values.keys().filter(|name| Config::is_unknown(name));
        let unknown = unknown.filter(|name| !(has_zookeeper && name.starts_with("zookeeper.")));
        faults.extend(unknown.map(|name| self.at(name, &unknown::warning(name))));
        if has_zookeeper {
            let lines = zookeeper::lines_instead(&self.values).join("\n");
            let what = format!(
                "ZooKeeper is not supported: KRaft controllers keep the metadata. For a single node, add at the end of the file:\n{lines}\nTo keep existing data, first migrate it to KRaft with Apache Kafka 3.9."
            );
            faults.push(self.at(zookeeper::CONNECT, &what));
        }
        Err(Failure::config(format_args!(
            "the configuration is invalid:\n{}\nCorrect it there, or override a property with -X name=value.",
            faults.join("\n")
        )))
    }

    /// Fails if a new node would use Kafka's default log directory, which a reboot empties.
    pub fn require_log_dir(&self, config: &Config) -> Result<(), Failure> {
        let is_set = ["log.dir", "log.dirs"]
            .iter()
            .any(|name| self.get(name).is_some());
        let mut dirs = config.log_dirs().iter().filter(|_| !is_set);
        let default = dirs.find(|dir| self.get("metadata.log.dir") != Some(dir));
        let Some(dir) = default.filter(|dir| !meta_properties::is_formatted(Path::new(dir))) else {
            return Ok(());
        };
        let why = format!(
            "log.dirs is not set, and a reboot can empty Kafka's default, {dir}. Set it to a directory that lasts, or try `trialog dev`."
        );
        Err(Failure::config(self.at("log.dirs", &why)))
    }

    fn reject_near_misses(&self, config: &Config) -> Result<(), Failure> {
        let faults = Vec::from_iter(self.values.iter().filter_map(|(name, value)| {
            Some(self.at(name, &near_misses::error(config, name, value)?))
        }));
        if faults.is_empty() {
            return Ok(());
        }
        Err(Failure::config(format_args!(
            "the configuration is invalid:\n{}.",
            faults.join(".\n")
        )))
    }

    /// Notes and warnings to log at startup, each with the source of its property.
    pub fn notes(&self, config: &Config) -> Vec<String> {
        let notes = config.notes().iter();
        // A note about one property begins with the name of that property.
        let property_of = |note: &String| note.split([' ', '=', ':']).next().map(str::to_owned);
        let notes = notes.map(|note| match property_of(note) {
            Some(name) if self.is_explicit(&name) => self.at(&name, note),
            _ => note.clone(),
        });
        let notes = notes.chain(self.notes.iter().cloned());
        notes.chain(self.surprises(config)).collect()
    }

    /// Whether `name` is only an alias of a property that the user set, and so repeats its error.
    fn is_echo(&self, name: &str) -> bool {
        let mut names = names_of_setting(name).iter();
        self.get(name).is_none() && names.any(|name| self.is_explicit(name))
    }

    /// The sentences to append to a message about `name`, if its value has quotes, a comment or the like.
    fn advice(&self, name: &str) -> String {
        let mistakes = literals::mistakes(name, self.get(name).unwrap_or_default());
        mistakes.iter().flat_map(|advice| [". ", advice]).collect()
    }

    /// Warnings about valid values that probably do not do what the operator expects.
    fn surprises(&self, config: &Config) -> Vec<String> {
        let defaults = LogConfig::resolve(config, &BTreeMap::new());
        let is_relaxed = config.roles().broker && defaults.has_relaxed_flush();
        let mut warnings = Vec::new();
        if self.get("broker.rack") == Some("") {
            warnings.push(self.at(
                "broker.rack",
                "broker.rack is empty, so replicas are not spread by this node's location",
            ));
        }
        for (name, value) in self
            .values
            .iter()
            .filter(|(name, _)| !Config::is_unknown(name))
        {
            let advice = self.advice(name);
            if !advice.is_empty() {
                let what = match directories::NAMES.contains(&name.as_str()) {
                    true => format!("{name} is taken literally, as `{value}`{advice}"),
                    false => format!("{name} is taken literally{advice}"),
                };
                warnings.push(self.at(name, &what));
            }
            if self.is_login_that_java_misreads(name) {
                let what = format!(
                    "{name} has a character outside ASCII. Java reads a properties file as Latin-1, so a Java client with the same text in its own file sends another password. Write such characters as \\uXXXX escapes in both files"
                );
                warnings.push(self.at(name, &what));
            }
            let flush = flush::warning(name, value).filter(|_| is_relaxed);
            warnings.extend(flush.map(|warning| self.at(name, &warning)));
        }
        warnings
    }

    fn is_login_that_java_misreads(&self, name: &str) -> bool {
        let in_file = matches!(self.sources.get(name), Some(Source::Line(_)));
        let kafkas = self
            .kafkas
            .get(name)
            .filter(|_| in_file && name.ends_with(JAAS));
        kafkas.is_some_and(|kafkas| !kafkas.is_ascii() && Some(kafkas.as_str()) != self.get(name))
    }

    fn is_explicit(&self, name: &str) -> bool {
        self.sources.contains_key(name) && self.values.contains_key(name)
    }

    /// Prefixes `what` with the source of `name` or of its alias.
    fn at(&self, name: &str, what: &str) -> String {
        let others = names_of_setting(name).iter().copied();
        let mut names = std::iter::once(name).chain(others);
        let explicit = names.find(|name| self.is_explicit(name));
        let file = self.file.as_ref().map(|file| file.display());
        match (explicit.and_then(|name| self.sources.get(name)), file) {
            (Some(Source::Environment(variable)), _) => {
                format!("{variable} in the environment: {what}")
            }
            (Some(Source::CommandLine), _) => format!("on the command line: {what}"),
            (Some(Source::Line(line)), Some(file)) => format!("{file}, line {line}: {what}"),
            (None, Some(file)) => format!("{file}: {what}"),
            (_, None) => what.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variables(pairs: &[(&str, &str)]) -> impl Iterator<Item = (String, String)> {
        let to_owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        pairs.iter().map(to_owned).collect::<Vec<_>>().into_iter()
    }

    fn load(text: &str, environment: &[(&str, &str)], flags: &[&str]) -> Properties {
        let home = tempfile::tempdir().expect("a directory");
        let path = home.path().join("server.properties");
        std::fs::write(&path, text).expect("written");
        let flags = flags.iter().map(|flag| flag.parse().expect("name=value"));
        let mut read = Properties::load(&path, &[]).expect("it is read");
        read.file = Some("server.properties".into());
        read.under(variables(environment), &flags.collect::<Vec<_>>())
    }

    #[test]
    fn the_command_line_beats_the_environment_beats_the_file() {
        let all = load(
            "log.dirs=file\nnode.id=1\na=file",
            &[
                ("KAFKA_LOG_DIRS", "environment"),
                ("KAFKA_A", "environment"),
                ("KAFKA_HEAP_OPTS", "-Xmx1g"),
                ("HOME", "/root"),
                ("KAFKA_", "no name"),
            ],
            &["a=flag=1"],
        );
        assert_eq!(all.text(), "a=flag=1\nlog.dirs=environment\nnode.id=1\n");
    }

    #[test]
    fn a_flag_is_not_lost_to_another_name_of_its_setting() {
        let all = load(
            "log.retention.ms=5\nnode.id=1",
            &[("KAFKA_LOG_DIRS", "/environment"), ("KAFKA_BROKER_ID", "2")],
            &["log.dir=/flag", "log.retention.hours=1", "node.id=3"],
        );
        assert_eq!(
            all.text(),
            "log.dir=/flag\nlog.retention.hours=1\nnode.id=3\n"
        );
    }

    #[test]
    fn the_message_names_the_source_of_each_error_and_unknown_properties() {
        let mut all = load(
            "# a node\nproces.roles=broker,controller\nnum.partitions=\"3\"\n",
            &[("KAFKA_CFG_NODE_ID", "one"), ("KAFKA_DATA_DIR", "/data")],
            &["log.segment.bytes=y"],
        );
        let message = all.check().expect_err("refused").message;
        for want in [
            "\nserver.properties: Missing required configuration \"process.roles\"",
            "\nserver.properties, line 2: unknown property proces.roles is ignored: did you mean process.roles?\n",
            "\nserver.properties, line 3: Invalid value \"3\" for configuration num.partitions: Not a number of type INT. Leave out the quotes",
            "\nKAFKA_CFG_NODE_ID in the environment: Invalid value one for configuration node.id",
            "\nKAFKA_DATA_DIR in the environment: unknown property data.dir",
            "\non the command line: Invalid value y for configuration log.segment.bytes",
        ] {
            assert!(message.contains(want), "no {want} in: {message}");
        }
        assert!(
            !message.contains("broker.id"),
            "once for one setting: {message}"
        );
    }

    #[test]
    fn a_zookeeper_config_gets_the_lines_for_kraft() {
        let text = "broker.id=0\nlog.dirs=/data\n\nzookeeper.connect=localhost:2181\nzookeeper.connection.timeout.ms=18000\n";
        let message = load(text, &[], &[]).check().expect_err("refused").message;
        assert!(message.contains("server.properties, line 4: "), "{message}");
        assert!(!message.contains("Missing"), "{message}");
        let lines = message.lines().filter(|line| line.contains('='));
        let lines: Vec<&str> = lines.filter(|line| !line.contains(' ')).collect();
        let extended = text.to_owned() + &lines.join("\n");
        let config = load(&extended, &[], &[]).check().expect("accepted");
        assert_eq!(config.node_id(), 0);
    }

    #[test]
    fn log_directories_are_found_as_kafka_made_them() {
        let home = tempfile::tempdir().expect("a directory");
        let ours = format!("{}/größe", home.path().display());
        let kafkas = directories::as_latin_1(&ours);
        std::fs::create_dir(&kafkas).expect("made");
        let common = "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://:9092,CONTROLLER://:9093\n\
                    controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@127.0.0.1:9093\n";
        let text = format!("{common}log.dirs={ours}/,{ours}\nmetadata.log.dir={ours}\n");
        let mut all = load(&text, &[], &[]);
        let config = all.check().expect("accepted");
        assert_eq!(config.log_dirs(), [format!("{kafkas}/")]);
        assert_eq!(config.metadata_log_dir(), 0);
        let notes = all.notes(&config);
        assert!(
            notes[0].starts_with("server.properties, line 6: log.dirs: "),
            "{notes:?}"
        );
        let flag = format!("log.dirs={ours}");
        let config = load(&text, &[], &[&flag])
            .check()
            .expect("it is taken as it is");
        assert_eq!(config.data_dirs(), [ours.as_str()]);
        std::fs::create_dir(&ours).expect("made");
        let message = load(&text, &[], &[]).check().expect_err("refused").message;
        assert!(
            message.contains("server.properties, line 6: log.dirs: "),
            "{message}"
        );
        assert!(message.contains("gr\\u00f6\\u00dfe"), "{message}");
    }
}
