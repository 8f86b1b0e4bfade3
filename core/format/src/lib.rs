//! The files of a newly formatted log directory: `meta.properties`, `bootstrap.checkpoint`, and for a dynamic quorum the snapshot with its
//! initial voters.
//!
//! Does no I/O. The caller must write and sync every file and directory in list order, because an empty `bootstrap.checkpoint` after power loss
//! keeps a node from starting. `meta.properties` comes last and marks the directory as formatted.
#![forbid(unsafe_code)]

pub mod recovery;

use std::str::FromStr;

use bytes::Bytes;
use trialog_base::config::Config;
use trialog_base::config::listeners::host_and_port;
use trialog_base::io::Name;
use trialog_metadata::features;
use trialog_quorum::checkpoint::BOOTSTRAP_FILE_NAME;
use trialog_quorum::{
    Checkpoint, Endpoints, KRAFT_VERSION_MAX, ReplicaKey, SnapshotId, Voter, VoterSet,
};
use trialog_wire::ids::{LeaderEpoch, NodeId, Uuid};
use trialog_wire::{FeatureLevelRecord, MetadataRecord, UserScramCredentialRecord};

const NO_CONTROLLER_LISTENER: &str = "controller.listener.names names no listener";

/// One file of a formatted directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FormatFile {
    /// The directory that it is in, below the log directory; `None`: in the log directory itself.
    pub dir: Option<Name>,
    /// Its name.
    pub name: Name,
    /// Its bytes.
    pub content: Bytes,
}

/// Where the first voters of the quorum come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InitialVoters<'a> {
    /// No flag: from `controller.quorum.voters`, which only a broker may lack.
    Static,
    /// `--standalone`: this node alone.
    Standalone,
    /// `--initial-controllers`.
    Listed(&'a [InitialController]),
    /// `--no-initial-controllers`: the node joins an existing quorum.
    None,
}

/// One item of `--initial-controllers`, written `ID@HOST:PORT:DIRECTORY_ID`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialController {
    /// Its `node.id`.
    pub id: NodeId,
    /// The host of its first controller listener.
    pub host: String,
    /// The port of that listener.
    pub port: u16,
    /// The id that its metadata directory gets.
    pub directory: Uuid,
}

impl FromStr for InitialController {
    type Err = String;

    fn from_str(text: &str) -> Result<InitialController, String> {
        let parse = || {
            let (id, rest) = text.trim().split_once('@')?;
            let (address, directory) = rest.rsplit_once(':')?;
            let (host, port) = host_and_port(address).filter(|(host, _)| !host.is_empty())?;
            Some(InitialController {
                id: NodeId(id.parse().ok().filter(|id| *id >= 0)?),
                host,
                port,
                directory: directory.parse().ok()?,
            })
        };
        parse().ok_or_else(|| {
            "expected ID@HOST:PORT:DIRECTORY_ID, with a directory id from `trialog random-uuid`"
                .to_owned()
        })
    }
}

/// The options for formatting a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Format<'a> {
    /// The node's configuration.
    pub config: &'a Config,
    /// The id of the cluster, the same on every node.
    pub cluster_id: &'a str,
    /// The id of each log directory, in the order of `log.dirs`.
    pub directory_ids: &'a [Uuid],
    /// The requested feature levels. Other features get Kafka's levels for a new cluster, as far as this release supports them.
    pub features: &'a [(&'a str, i16)],
    /// With [`InitialVoters::Listed`], the metadata directory must have the id that the list gives this node.
    pub voters: InitialVoters<'a>,
    /// The time that goes into the files, in ms.
    pub now_ms: i64,
    /// The SCRAM credentials that a new cluster begins with.
    pub scram: &'a [UserScramCredentialRecord],
}

impl<'a> Format<'a> {
    /// A node like any other: the default feature levels, voters in the configuration, files of the beginning of 1970.
    #[must_use]
    pub fn new(config: &'a Config, cluster_id: &'a str, directory_ids: &'a [Uuid]) -> Format<'a> {
        Format {
            config,
            cluster_id,
            directory_ids,
            features: &[],
            voters: InitialVoters::Static,
            now_ms: 0,
            scram: &[],
        }
    }

    /// The files of each log directory, in the order of `log.dirs`, each list in the order in which it is written.
    ///
    /// # Errors
    /// The options are invalid. The message gives the problem and the remedy.
    pub fn files(&self) -> Result<Vec<Vec<FormatFile>>, String> {
        self.check()?;
        let bootstrap = self.encode(&self.bootstrap()?);
        let metadata = self.config.metadata_log_dir();
        let directories = self.directory_ids.iter().enumerate().map(|(at, id)| {
            let mut files = vec![file(None, BOOTSTRAP_FILE_NAME, bootstrap.clone())];
            if at == metadata
                && let Some(voters) = self.initial_voters(*id)?
            {
                let content = self.encode(&Checkpoint {
                    last_timestamp: self.now_ms,
                    kraft_version: 1,
                    voters: Some(voters.to_record()),
                    records: Vec::new(),
                });
                files.push(file(
                    Some("__cluster_metadata-0"),
                    &SnapshotId::BOOTSTRAP.file_name(),
                    content,
                ));
            }
            let text = meta_properties(self.config.node_id(), self.cluster_id, *id);
            files.push(file(None, "meta.properties", Bytes::from(text)));
            Ok(files)
        });
        directories.collect()
    }

    fn encode(&self, checkpoint: &Checkpoint) -> Bytes {
        // A level is written in version 0 whatever it is.
        checkpoint.encode(LeaderEpoch(0), self.now_ms, |_| 0)
    }

    fn check(&self) -> Result<(), String> {
        let (ids, dirs) = (self.directory_ids, self.config.log_dirs());
        if ids.len() != dirs.len() {
            return Err(format!(
                "{} directory ids were given for {} log directories",
                ids.len(),
                dirs.len()
            ));
        }
        if let Some(id) = ids.iter().find(|id| is_reserved(**id)) {
            return Err(format!(
                "the directory id {id} is reserved; choose a random one"
            ));
        }
        if let Some(at) = (1..ids.len()).find(|at| ids[..*at].contains(&ids[*at])) {
            return Err(format!("the directory id {} is given twice", ids[at]));
        }
        // It is written to a properties file as is, so it must have no character that needs escaping or would be trimmed.
        let plain = |c: char| c.is_ascii_graphic() && c != '\\';
        if self.cluster_id.is_empty() || !self.cluster_id.chars().all(plain) {
            return Err("the cluster id must be one word of ASCII; `trialog format` makes one, or take `kafka-storage.sh random-uuid`".to_owned());
        }
        let (is_static, is_controller) = (
            !self.config.voters().is_empty(),
            self.config.roles().controller,
        );
        let flag = match self.voters {
            InitialVoters::Static if is_controller && !is_static => {
                return Err("controller.quorum.voters is not set: set it, or pass --standalone or --initial-controllers for a new cluster, or --no-initial-controllers to join one".to_owned());
            }
            InitialVoters::Static | InitialVoters::None => return Ok(()),
            InitialVoters::Standalone if !is_controller => {
                return Err(
                    "--standalone needs the controller role: format a broker without it".to_owned(),
                );
            }
            InitialVoters::Standalone => "--standalone",
            InitialVoters::Listed(_) => "--initial-controllers",
        };
        match is_static {
            true => Err(format!(
                "{flag} makes a dynamic quorum, but controller.quorum.voters names a static one: remove the property or the flag"
            )),
            false => Ok(()),
        }
    }

    fn bootstrap(&self) -> Result<Checkpoint, String> {
        let requested = |name: &str| {
            self.features
                .iter()
                .find(|(feature, _)| *feature == name)
                .map(|(_, level)| *level)
        };
        for (name, level) in self.features {
            if *name == features::KRAFT_VERSION {
                let given = i16::from(self.config.voters().is_empty());
                if *level != given {
                    return Err(format!(
                        "kraft.version is {given} here: it is 0 with controller.quorum.voters and 1 without"
                    ));
                }
            } else if !features::implements(name, *level) {
                let mut supported = features::SUPPORTED.iter();
                return Err(match supported.find(|feature| feature.name == *name) {
                    Some(features::Supported { min, max, .. }) => {
                        format!("this release implements {name} {min} to {max}, not {level}")
                    }
                    None => {
                        format!("this release does not support the feature {name}: leave it out")
                    }
                });
            }
        }
        let level = requested(features::METADATA_VERSION).unwrap_or(features::METADATA_VERSION_MAX);
        for (name, feature_level) in self.features {
            let needed = features::needed_metadata_version(name, *feature_level);
            if *name != features::METADATA_VERSION && level < needed {
                return Err(format!(
                    "{name} could not be set to {feature_level} because it depends on metadata.version level {needed}"
                ));
            }
        }
        if !self.scram.is_empty() && level < features::SCRAM_FROM {
            let needed = features::SCRAM_FROM;
            return Err(format!("SCRAM needs metadata.version {needed} or higher"));
        }
        let record = |name: &'static str, feature_level| {
            let record = FeatureLevelRecord {
                name: name.into(),
                feature_level,
                ..Default::default()
            };
            MetadataRecord::from(record)
        };
        let others = features::SUPPORTED.iter().map(|feature| feature.name);
        let others = others
            .filter(|name| ![features::METADATA_VERSION, features::KRAFT_VERSION].contains(name))
            .map(|name| {
                (
                    name,
                    requested(name).unwrap_or(features::default_level(name, level)),
                )
            })
            .filter(|(_, level)| *level > 0)
            .map(|(name, level)| record(name, level));
        Ok(Checkpoint {
            records: std::iter::once(record(features::METADATA_VERSION, level))
                .chain(others)
                .chain(self.scram.iter().cloned().map(MetadataRecord::from))
                .collect(),
            ..Checkpoint::default()
        })
    }

    /// The voters to write into the metadata directory, which has the id `directory`.
    fn initial_voters(&self, directory: Uuid) -> Result<Option<VoterSet>, String> {
        let me = ReplicaKey::new(self.config.node_id(), directory);
        let list = match self.voters {
            InitialVoters::Static | InitialVoters::None => return Ok(None),
            InitialVoters::Standalone => {
                return standalone_voters(self.config, directory).map(Some);
            }
            InitialVoters::Listed(list) => list,
        };
        let voters = list.iter().map(|item| {
            let key = ReplicaKey::new(item.id.0, item.directory);
            voter(self.config, key, &item.host, item.port)
        });
        let voters: VoterSet = voters.collect::<Result<_, _>>()?;
        if voters.is_empty() || voters.len() < list.len() {
            return Err("--initial-controllers must name each node once".to_owned());
        }
        if let Some(key) = voters.keys().find(|key| is_reserved(key.directory)) {
            return Err(format!(
                "the directory id {} is reserved; choose a random one",
                key.directory
            ));
        }
        if voters.contains_id(me.id) && !(voters.contains(me) && self.config.roles().controller) {
            return Err(format!(
                "--initial-controllers names node {}, so it needs the controller role and the listed directory id",
                me.id
            ));
        }
        Ok(Some(voters))
    }
}

/// This node as the only voter. `directory` is the id of its metadata directory.
fn standalone_voters(config: &Config, directory: Uuid) -> Result<VoterSet, String> {
    let listener = config.advertised_controller_listeners().first();
    let listener = listener.ok_or(NO_CONTROLLER_LISTENER)?;
    let host = match listener.has_host() {
        true => listener.host.as_str(),
        false => "localhost",
    };
    let key = ReplicaKey::new(config.node_id(), directory);
    Ok(VoterSet::from_iter([voter(
        config,
        key,
        host,
        listener.port,
    )?]))
}

/// A voter whose first controller listener has this address.
fn voter(config: &Config, key: ReplicaKey, host: &str, port: u16) -> Result<Voter, String> {
    let names = config.controller_listener_names();
    let listener = names.first().ok_or(NO_CONTROLLER_LISTENER)?;
    Ok(Voter {
        key,
        endpoints: Endpoints::new([(listener.as_str(), host, port)]),
        versions: (0, KRAFT_VERSION_MAX),
    })
}

fn is_reserved(id: Uuid) -> bool {
    u128::from_be_bytes(id.0) < 100
}

/// The text of `meta.properties`.
#[must_use]
pub fn meta_properties(node_id: i32, cluster_id: &str, directory_id: Uuid) -> String {
    format!(
        "#\nnode.id={node_id}\ndirectory.id={directory_id}\nversion=1\ncluster.id={cluster_id}\n"
    )
}

fn file(dir: Option<&str>, name: &str, content: Bytes) -> FormatFile {
    let component = |text: &str| Name::new(text).unwrap_or_else(|| panic!("{text} is a file name"));
    FormatFile {
        dir: dir.map(component),
        name: component(name),
        content,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ELR: &str = features::ELIGIBLE_LEADER_REPLICAS_VERSION;

    fn format(
        overrides: &[(&str, &str)],
        features: &[(&str, i16)],
        standalone: bool,
    ) -> Result<Vec<Vec<FormatFile>>, String> {
        let config = Config::single(1, &["/a", "/b"], overrides).expect("valid");
        let directory_ids = [Uuid([1; 16]), Uuid([2; 16])];
        Format {
            features,
            voters: if standalone {
                InitialVoters::Standalone
            } else {
                InitialVoters::Static
            },
            now_ms: 7,
            ..Format::new(&config, "AAAAAAAAQACAAAAAAAAAAQ", &directory_ids)
        }
        .files()
    }

    fn finalized(checkpoint: &Checkpoint) -> Vec<(&str, i16)> {
        let levels = checkpoint.records.iter().map(|record| match record {
            MetadataRecord::FeatureLevel(level) => (level.name.as_str(), level.feature_level),
            other => panic!("{other:?}"),
        });
        levels.collect()
    }

    #[test]
    fn features_begin_as_in_a_new_cluster_of_kafka() {
        type Levels<'a> = &'a [(&'a str, i16)];
        let cases: [(Levels, Levels); 6] = [
            (&[("metadata.version", 21)], &[("metadata.version", 21)]),
            (
                &[("metadata.version", 22)],
                &[("metadata.version", 22), ("group.version", 1)],
            ),
            (
                &[
                    ("group.version", 0),
                    (ELR, 0),
                    ("share.version", 0),
                    ("streams.version", 0),
                    ("transaction.version", 0),
                ],
                &[("metadata.version", features::METADATA_VERSION_MAX)],
            ),
            (
                &[("metadata.version", 25)],
                &[
                    ("metadata.version", 25),
                    ("group.version", 1),
                    ("transaction.version", 2),
                ],
            ),
            (
                &[("metadata.version", 26)],
                &[
                    ("metadata.version", 26),
                    (ELR, 1),
                    ("group.version", 1),
                    ("transaction.version", 2),
                ],
            ),
            (
                &[("group.version", 1), ("metadata.version", 21)],
                &[("metadata.version", 21), ("group.version", 1)],
            ),
        ];
        for (requested, expected) in cases {
            let files = format(&[], requested, false).expect("fine");
            let checkpoint = Checkpoint::decode(&files[0][0].content).expect("valid");
            assert_eq!(finalized(&checkpoint), expected);
        }
    }

    #[test]
    fn each_directory_gets_its_files_and_meta_properties_last() {
        let files = format(&[], &[], false).expect("fine");
        for (directory, id) in files.iter().zip([Uuid([1; 16]), Uuid([2; 16])]) {
            let names: Vec<&str> = directory.iter().map(|file| file.name.as_str()).collect();
            assert_eq!(names, ["bootstrap.checkpoint", "meta.properties"]);
            let text = format!(
                "#\nnode.id=1\ndirectory.id={id}\nversion=1\ncluster.id=AAAAAAAAQACAAAAAAAAAAQ\n"
            );
            assert_eq!(directory[1].content, text);
            let checkpoint = Checkpoint::decode(&directory[0].content).expect("whole");
            let levels = [
                ("metadata.version", features::METADATA_VERSION_MAX),
                (ELR, 1),
                ("group.version", 1),
                ("share.version", 2),
                ("streams.version", 1),
                ("transaction.version", 2),
            ];
            assert_eq!(finalized(&checkpoint), levels);
        }
    }

    #[test]
    fn a_dynamic_quorum_starts_with_its_voter() {
        let dynamic = [
            ("controller.quorum.voters", ""),
            ("controller.quorum.bootstrap.servers", "127.0.0.1:9093"),
        ];
        let files = format(&dynamic, &[("metadata.version", 25)], true).expect("fine");
        assert_eq!((files[0].len(), files[1].len()), (3, 2));
        let snapshot = &files[0][1];
        assert_eq!(
            snapshot.dir.as_ref().map(Name::as_str),
            Some("__cluster_metadata-0")
        );
        assert_eq!(
            snapshot.name.as_str(),
            "00000000000000000000-0000000000.checkpoint"
        );
        let checkpoint = Checkpoint::decode(&snapshot.content).expect("whole");
        let voters = checkpoint.voters.expect("voters").voters;
        assert_eq!(
            (
                voters[0].voter_id,
                voters[0].voter_directory_id,
                voters[0].endpoints[0].port
            ),
            (1, Uuid([1; 16]), 9093)
        );
        assert!(
            format(&dynamic, &[], false)
                .expect_err("no voter")
                .contains("--standalone")
        );
    }

    #[test]
    fn what_the_quorum_implements_is_claimed() {
        assert!(features::implements(
            features::KRAFT_VERSION,
            KRAFT_VERSION_MAX
        ));
        assert!(!features::implements(
            features::KRAFT_VERSION,
            KRAFT_VERSION_MAX + 1
        ));
    }

    #[test]
    fn invalid_options_are_rejected() {
        type Levels<'a> = &'a [(&'a str, i16)];
        let cases: [(Levels, bool, &str); 6] = [
            (
                &[("future.version", 1)],
                false,
                "this release does not support the feature future.version: leave it out",
            ),
            (
                &[("group.version", 2)],
                false,
                "this release implements group.version 0 to 1, not 2",
            ),
            (
                &[("metadata.version", 34)],
                false,
                "this release implements metadata.version 7 to 33, not 34",
            ),
            (&[("kraft.version", 1)], false, "kraft.version is 0 here"),
            (&[], true, "--standalone makes a dynamic quorum"),
            (&[("group.version", 0), ("future.version", 0)], false, ""),
        ];
        for (features, standalone, expected) in cases {
            let message = format(&[], features, standalone).err().unwrap_or_default();
            assert!(
                message.starts_with(expected) && message.is_empty() == expected.is_empty(),
                "{message}"
            );
        }
    }
}
