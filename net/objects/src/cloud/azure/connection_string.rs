//! Turns the connection string of a storage account into the variables that it stands for.

use object_store::azure::AzureConfigKey as Config;

use super::{ALLOW_HTTP, Key, check_account};
use crate::cloud::variables::{NAME_RULE, Variable, Variables, is_name};

const PUBLIC_SUFFIX: &str = "core.windows.net";
/// The fields with the endpoints that are not used start with one of these.
const OTHER_FIELDS: [&str; 4] = ["queue", "table", "file", "blobsecondary"];

/// `string` has fields `NAME=VALUE`, separated by `;`. A message quotes no unknown name, which may be
/// a part of a key.
pub fn parse(string: &Variable<Key>) -> Result<Variables<Key>, String> {
    let field = |name: &str, key, value: &str| {
        let name = format!("{name} in {}", string.name);
        Variable::new(name, Key::Library(key), value)
    };
    let (mut protocol, mut suffix) = ("https", PUBLIC_SUFFIX);
    let mut fields = Variables(Vec::new());
    let pairs = string
        .value
        .split(';')
        .filter(|pair| !pair.trim().is_empty());
    for (index, pair) in pairs.enumerate() {
        let (name, value) = pair.split_once('=').unwrap_or_default();
        let (name, value) = (name.trim(), value.trim());
        let key = match name.to_ascii_lowercase().as_str() {
            "accountname" => Config::AccountName,
            "accountkey" => Config::AccessKey,
            "sharedaccesssignature" => Config::SasKey,
            "blobendpoint" => Config::Endpoint,
            "usedevelopmentstorage" => Config::UseEmulator,
            "defaultendpointsprotocol" if matches!(value, "http" | "https") => {
                protocol = value;
                continue;
            }
            "endpointsuffix" => {
                suffix = value;
                continue;
            }
            other if is_of_other_service(other) => continue,
            _ => {
                return Err(format!(
                    "field {} of {} is unknown or invalid. Copy the whole string from the storage account",
                    index + 1,
                    string.name
                ));
            }
        };
        fields.0.push(field(name, key, value)?);
    }
    if protocol == "http" {
        (fields.0).push(field("DefaultEndpointsProtocol", ALLOW_HTTP, "true")?);
    }
    if let Some(account) = fields.get(Config::AccountName)
        && fields.get(Config::Endpoint).is_none()
        && (protocol, suffix) != ("https", PUBLIC_SUFFIX)
    {
        check_account(account)?;
        if !is_name(suffix) {
            return Err(format!("EndpointSuffix in {} {NAME_RULE}", string.name));
        }
        let url = format!("{protocol}://{}.blob.{suffix}", account.value);
        (fields.0).push(field("EndpointSuffix", Config::Endpoint, &url)?);
    }
    Ok(fields)
}

fn is_of_other_service(field: &str) -> bool {
    field.ends_with("endpoint") && OTHER_FIELDS.iter().any(|start| field.starts_with(start))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(text: &str) -> Result<Variables<Key>, String> {
        parse(&Variable::new("S".to_owned(), Key::ConnectionString, text)?)
    }

    #[test]
    fn the_endpoint_follows_from_the_fields() {
        let (derived, own) = ("a.blob.cloud.invalid", "c.invalid");
        for (text, expected) in [
            ("AccountName=a;EndpointSuffix=core.windows.net", None),
            (
                "accountname=a; EndpointSuffix=cloud.invalid;",
                Some(format!("https://{derived}")),
            ),
            (
                "DefaultEndpointsProtocol=http;AccountName=a;EndpointSuffix=cloud.invalid",
                Some(format!("http://{derived}")),
            ),
            (
                &format!(
                    "AccountName=a;EndpointSuffix=b;BlobEndpoint=https://{own};QueueEndpoint=d"
                ),
                Some(format!("https://{own}")),
            ),
        ] {
            let fields = fields(text).expect(text);
            let endpoint = fields.get(Config::Endpoint);
            assert_eq!(endpoint.map(|url| url.value.clone()), expected, "{text}");
        }
    }

    #[test]
    fn a_message_quotes_nothing_of_a_broken_string() {
        for text in [
            "secret",
            "AccountName=a;secret==",
            "AccountKey=sec ret",
            "DefaultEndpointsProtocol=secret",
            "AccountName=a;EndpointSuffix=secret/",
            "AccountName=secret/;EndpointSuffix=b",
            "BlobEndpoint=a.invalid/?sig=secret",
        ] {
            let message = fields(text).err().expect(text);
            assert!(!message.contains("sec"), "{message}");
        }
    }
}
