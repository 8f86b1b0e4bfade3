//! Finds the topics that reject writes because of an unfinished import, and says how each one ends.

use std::collections::BTreeMap;

use serde::Serialize;
use trialog_client::{Client, Error};
use trialog_extension::{ClusterEntry, import};
use trialog_metadata::Resource;
use trialog_terminal::output::{quoted, some_of};
use trialog_wire::wire::describe_configs_request::DescribeConfigsResource;
use trialog_wire::wire::{DescribeConfigsRequest, DescribeConfigsResponse};

/// The source of each marked topic. Apache Kafka and release 0.5.0 hide it, and ignore the mark.
pub type Sources = BTreeMap<String, Option<String>>;

/// A name that has the property `trialog.import.TOPIC`.
#[derive(Serialize)]
pub struct Import {
    pub topic: String,
    pub source: Option<String>,
    /// An import is marked before its topic is created, and may be interrupted in between.
    pub exists: bool,
}

/// The description of some imports that end in the same way. It is not escaped.
pub struct Note {
    pub what: String,
    pub to_do: &'static str,
    /// The command that removes their properties, if `to_do` calls for that.
    pub command: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Mirror,
    Restore,
    UnknownSource,
    NoTopic,
}

/// Needs the right to describe the cluster's properties. Does not retry.
pub fn read(client: &mut Client) -> Result<Sources, Error> {
    parse(&client.call_any(&request())?)
}

/// The request for the dynamic defaults of all brokers.
pub fn request() -> DescribeConfigsRequest {
    DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: Resource::BROKER,
            resource_name: "".into(),
            configuration_keys: None,
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// Interprets the response to a [`request`].
pub fn parse(response: &DescribeConfigsResponse) -> Result<Sources, Error> {
    let result = response.results.first();
    let result = result.ok_or_else(|| Error::omitted("the cluster's properties"))?;
    let action = "describe the cluster's properties";
    Error::check(result.error_code, result.error_message.as_ref(), action)?;
    let sources = result.configs.iter().filter_map(|config| {
        let ClusterEntry::Import(topic) = ClusterEntry::parse(&config.name)? else {
            return None;
        };
        let source = config.value.as_deref().map(import::source_of);
        Some((topic.to_owned(), source.map(str::to_owned)))
    });
    Ok(sources.collect())
}

pub fn list(sources: &Sources, exists: impl Fn(&str) -> bool) -> Vec<Import> {
    let imports = sources.iter().map(|(topic, source)| Import {
        topic: topic.clone(),
        source: source.clone(),
        exists: exists(topic),
    });
    imports.collect()
}

/// One note for each kind of import.
pub fn notes(imports: &[Import]) -> Vec<Note> {
    let mut by_kind: BTreeMap<Kind, Vec<&str>> = BTreeMap::new();
    for import in imports {
        by_kind
            .entry(import.kind())
            .or_default()
            .push(&import.topic);
    }
    by_kind
        .iter()
        .map(|(kind, topics)| kind.note(topics))
        .collect()
}

impl Import {
    pub fn note(&self) -> Note {
        self.kind().note(&[self.topic.as_str()])
    }

    fn kind(&self) -> Kind {
        match &self.source {
            _ if !self.exists => Kind::NoTopic,
            Some(source) if source.starts_with("mirror:") => Kind::Mirror,
            Some(source) if source.starts_with("backup:") => Kind::Restore,
            _ => Kind::UnknownSource,
        }
    }
}

impl Note {
    /// `to_do` and the command, in one line.
    pub fn advice(&self) -> String {
        match &self.command {
            Some(command) => format!("{} `{command}`.", self.to_do),
            None => self.to_do.to_owned(),
        }
    }
}

impl Kind {
    fn note(self, topics: &[&str]) -> Note {
        let names = some_of(topics);
        let what = match (self, topics.len()) {
            (Kind::NoTopic, _) => format!(
                "An import has marked {names}, but no such topic exists, unless an ACL hides it. A new one would reject writes."
            ),
            (_, 1) => format!("Topic {names} is being imported, and rejects writes."),
            _ => format!("Topics {names} are being imported, and reject writes."),
        };
        let to_do = match self {
            Kind::Mirror => {
                "`trialog mirror status` shows the lag, and `trialog mirror promote` ends the import."
            }
            Kind::Restore => {
                "If `trialog restore` was interrupted, run it again. To give up a topic, delete it."
            }
            Kind::UnknownSource | Kind::NoTopic => {
                "If no mirror or restore will continue, remove the property:"
            }
        };
        // A mirror or a restore must end its own import: it aborts transactions and sets retention.
        let command = matches!(self, Kind::UnknownSource | Kind::NoTopic).then(|| {
            let flags = topics
                .iter()
                .map(|topic| format!(" --delete-config {}", quoted(&import::property(topic))));
            format!("trialog cluster config{}", String::from_iter(flags))
        });
        Note {
            what,
            to_do,
            command,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_property_is_removed_by_hand_only_if_no_command_ends_the_import() {
        let marks = [
            ("a", "mirror:c:1"),
            ("b", "mirror:c:2"),
            ("c", "backup:1:2:c"),
            ("gone", "mirror:c:3"),
        ];
        let marks = marks.map(|(topic, source)| (topic.to_owned(), Some(source.to_owned())));
        let notes = notes(&list(&Sources::from(marks), |topic| topic != "gone"));
        assert_eq!(
            notes[0].what,
            "Topics a, b are being imported, and reject writes."
        );
        assert!(notes[1].advice().contains("trialog restore"));
        let removal = "trialog cluster config --delete-config trialog.import.gone";
        assert_eq!(
            Vec::from_iter(notes.iter().map(|note| note.command.as_deref())),
            [None, None, Some(removal)]
        );
    }
}
