//! Builds the library's client of S3 from the `AWS_*` environment variables.

use std::collections::BTreeMap;
use std::time::Duration;

use object_store::ClientConfigKey;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum};

use super::connector::{Connector, parse_flag};
use super::variables::{NAME_RULE, Setting, Syntax, Variable, Variables, is_name};
use super::{Service, no_retries};

/// The library's client for `bucket`. It sends no request. The environment overrides `checksum`,
/// and `settings` override the environment.
pub fn client(
    bucket: &str,
    settings: &BTreeMap<String, String>,
    timeout: Duration,
    checksum: Option<Checksum>,
) -> Result<AmazonS3, String> {
    if !is_name(bucket) || bucket.trim_matches('.').is_empty() {
        return Err(format!("the bucket's name {NAME_RULE}"));
    }
    let variables = Variables::read(settings)?;
    check_combination(&variables)?;
    let is_plaintext = endpoint(&variables).is_some_and(Variable::is_plaintext);
    let mut base = AmazonS3Builder::new()
        .with_retry(no_retries())
        .with_http_connector(Connector::new(Service::S3, is_plaintext)?);
    if let Some(checksum) = checksum {
        base = base.with_checksum_algorithm(checksum);
    }
    let timeout = format!("{}ms", timeout.as_millis());
    let may_be_invalid = |key| {
        !matches!(
            key,
            Key::AccessKeyId | Key::SecretAccessKey | Key::Client(_)
        )
    };
    variables.build(may_be_invalid, |variables| {
        (variables.into_iter())
            .fold(base.clone(), |builder, variable| {
                builder.with_config(variable.key, &variable.value)
            })
            .with_bucket_name(bucket)
            .with_config(Key::Client(ClientConfigKey::Timeout), &timeout)
            .with_disable_bulk_delete(true)
            .build()
    })
}

impl Setting for Key {
    const SERVICE: Service = Service::S3;
    const EXAMPLES: &str = "`endpoint`, `region` and `allow.http`";
    const DEFAULT_SERVER: &str = "Amazon S3";

    fn of_variable(name: &str) -> Option<Key> {
        let key = name.to_ascii_lowercase().parse().ok();
        key.filter(|_| name.starts_with("AWS_"))
    }

    fn of_setting(name: &str) -> Option<Key> {
        match format!("aws_{name}").parse().ok()? {
            // `client` sets these keys itself.
            Key::Bucket | Key::DisableBulkDelete | Key::Client(ClientConfigKey::Timeout) => None,
            key => Some(key),
        }
    }

    fn displaces(self, other: Key) -> bool {
        match self {
            // It would take precedence.
            Key::Endpoint => other == Key::S3Endpoint,
            // It belongs to the environment's access key.
            Key::AccessKeyId => other == Key::Token,
            _ => false,
        }
    }

    fn syntax(self) -> Syntax {
        match self {
            Key::Endpoint | Key::S3Endpoint => Syntax::Endpoint,
            Key::StsEndpoint | Key::MetadataEndpoint | Key::ContainerCredentialsFullUri => {
                Syntax::Url
            }
            Key::AccessKeyId
            | Key::Token
            | Key::Region
            | Key::DefaultRegion
            | Key::ContainerCredentialsRelativeUri => Syntax::Word,
            Key::Client(key) => Syntax::of_client(key),
            _ => Syntax::Line,
        }
    }
}

fn check_combination(variables: &Variables<Key>) -> Result<(), String> {
    let find = |key| variables.find(key);
    if find(Key::AccessKeyId).is_some() != find(Key::SecretAccessKey).is_some() {
        return Err("set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or neither".to_owned());
    }
    let allow_http = find(Key::Client(ClientConfigKey::AllowHttp));
    let allows_http = allow_http.and_then(|flag| parse_flag(&flag.value)) == Some(true);
    let region = find(Key::Region).or(find(Key::DefaultRegion));
    match (endpoint(variables), region) {
        (Some(endpoint), _) if endpoint.is_plaintext() && !allows_http => Err(format!(
            "{} has no TLS, which needs AWS_ALLOW_HTTP=true",
            endpoint.name
        )),
        // The region becomes a part of the host's name.
        (None, Some(region)) if !is_name(&region.value) => {
            Err(format!("{} {NAME_RULE}", region.name))
        }
        _ => Ok(()),
    }
}

fn endpoint(variables: &Variables<Key>) -> Option<&Variable<Key>> {
    (variables.find(Key::S3Endpoint)).or(variables.find(Key::Endpoint))
}
