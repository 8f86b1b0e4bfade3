//! Reports: private state of a broker, which a DescribeConfigs reads.
//!
//! The request names one resource and one key, which is no property. Apache Kafka and earlier
//! releases return no entry for it. A recording keeps the response, so a report holds no secret.
//!
//! # The format of new reports
//!
//! Each line has fields that tabs separate, and its first field names its kind. A reader splits them
//! with `rows`, and skips unknown kinds and surplus fields, so a later release can add both. Text
//! from outside goes through `escape`. [`activity`] is the model. The other formats are frozen.

pub mod activity;
pub mod clock;
pub mod disk;
pub mod founding;
pub mod hidden;
pub mod import_support;
pub mod memory;
pub mod omission;
pub mod progress;
pub mod replica;
pub mod software;
pub mod store;
pub mod stray;
pub mod unstarted;

use trialog_wire::describe_configs_request::DescribeConfigsResource;
use trialog_wire::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use trialog_wire::reader::STRING_BYTES_MAX;
use trialog_wire::{DescribeConfigsRequest, DescribeConfigsResponse};

/// The escapes of text, in the order in which they are applied.
const ESCAPES: [(&str, &str); 4] = [("%", "%25"), ("\t", "%09"), ("\n", "%0A"), ("\r", "%0D")];

/// The data of a report, and its text.
pub trait Report: Sized {
    /// How it is requested.
    const SPEC: Spec;

    /// The text that a broker sends.
    fn encode(&self) -> String;

    /// `None` if `text` is malformed.
    fn decode(text: &str) -> Option<Self>;

    /// The request for the report of `subject`: a broker's id or a group's, as in [`Spec::subject`].
    fn request(subject: impl ToString) -> DescribeConfigsRequest {
        DescribeConfigsRequest {
            resources: vec![DescribeConfigsResource {
                resource_type: Self::SPEC.subject.resource_type(),
                resource_name: subject.to_string().into(),
                configuration_keys: Some(vec![Self::SPEC.key.into()]),
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    /// `None` from Apache Kafka, from a release before [`Spec::since`], and without [`Spec::right`].
    #[must_use]
    fn read(response: &DescribeConfigsResponse) -> Option<Self> {
        let entries = response.results.iter().flat_map(|result| &result.configs);
        let mut values = entries
            .filter_map(|entry| entry.value.as_deref())
            .peekable();
        values.peek()?;
        Self::decode(&String::from_iter(values))
    }
}

/// What dispatch, authorization and the manual need to know about a report.
#[derive(Clone, Copy, Debug)]
pub struct Spec {
    /// The key in the request.
    pub key: &'static str,
    /// The resource in the request.
    pub subject: Subject,
    /// What the client needs.
    pub right: Right,
    /// The first release that has the report.
    pub since: &'static str,
    /// The report's contents and its reader, for the manual.
    pub purpose: &'static str,
}

/// The resource that the request for a report names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// The broker that receives the request.
    Broker,
    /// The cluster, which any broker describes. It has the type of a broker, and an empty name.
    Cluster,
    /// A group. The request goes to its coordinator.
    Group,
}

/// The operation that ACLs must allow: on the group of a [`Subject::Group`], else on the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    /// Every client may read the report.
    None,
    /// For a report without properties or paths. It omits the topics that ACLs hide.
    Describe,
    /// As for the properties of the resource.
    DescribeConfigs,
}

impl Subject {
    fn resource_type(self) -> i8 {
        match self {
            Subject::Broker | Subject::Cluster => 4,
            Subject::Group => 32,
        }
    }
}

impl Spec {
    /// The only resource of `request`, if that requests this report from the broker `node_id`.
    #[must_use]
    pub fn requested<'a>(
        &self,
        request: &'a DescribeConfigsRequest,
        node_id: i32,
    ) -> Option<&'a DescribeConfigsResource> {
        let [resource] = &request.resources[..] else {
            return None;
        };
        let is_requested = resource.resource_type == self.subject.resource_type()
            && matches!(resource.configuration_keys.as_deref(), Some([only]) if *only == self.key)
            && (self.subject != Subject::Broker || resource.resource_name.parse() == Ok(node_id));
        is_requested.then_some(resource)
    }

    /// A value that exceeds the protocol's limit on strings is split into entries, between its lines.
    #[must_use]
    pub fn response(
        &self,
        resource: &DescribeConfigsResource,
        mut value: &str,
    ) -> DescribeConfigsResponse {
        let entry = |value: &str| DescribeConfigsResourceResult {
            name: self.key.into(),
            value: Some(value.to_owned().into()),
            read_only: true,
            config_source: 0,
            ..Default::default()
        };
        let mut configs = Vec::new();
        while value.len() > STRING_BYTES_MAX {
            let limit = value.floor_char_boundary(STRING_BYTES_MAX);
            let end = value[..limit].rfind('\n').map_or(limit, |last| last + 1);
            configs.push(entry(&value[..end]));
            value = &value[end..];
        }
        configs.push(entry(value));
        DescribeConfigsResponse {
            results: vec![DescribeConfigsResult {
                resource_type: resource.resource_type,
                resource_name: resource.resource_name.clone(),
                configs,
                ..Default::default()
            }],
            ..Default::default()
        }
    }
}

/// The fields of each line.
fn rows(text: &str) -> impl Iterator<Item = Vec<&str>> {
    text.lines().map(|line| line.split('\t').collect())
}

fn escape(text: &str) -> String {
    let mut field = text.to_owned();
    for (plain, escaped) in ESCAPES {
        if field.contains(plain) {
            field = field.replace(plain, escaped);
        }
    }
    field
}

fn unescape(field: &str) -> String {
    let escapes = ESCAPES.into_iter().rev();
    escapes.fold(field.to_owned(), |text, (plain, escaped)| {
        text.replace(escaped, plain)
    })
}
