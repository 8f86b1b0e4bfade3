//! Builds the library's client of Azure Blob Storage from the `AZURE_*` environment variables.
//!
//! It also reads the variables of the Azure CLI, which the library does not know. The library takes
//! incomplete credentials for none, and would then use the machine's managed identity. This module
//! rejects them.

mod connection_string;

use std::collections::BTreeMap;
use std::time::Duration;

use object_store::ClientConfigKey;
use object_store::azure::{AzureConfigKey as Config, MicrosoftAzure, MicrosoftAzureBuilder};
use reqwest::Url;

use super::connector::{Connector, parse_flag};
use super::variables::{NAME_RULE, Setting, Syntax, Variable, Variables, is_name};
use super::{Service, no_retries};

const ALLOW_HTTP: Config = Config::Client(ClientConfigKey::AllowHttp);
/// The library requires an account. With an endpoint, it only uses the name to sign with a key.
const UNUSED_ACCOUNT: &str = "unnamed";
/// The variables that select credentials, by precedence, each with the library's name for those.
/// An explicit token precedes the identity that a cluster gives to its pods.
const CREDENTIALS: [(Config, &str); 5] = [
    (Config::Token, "bearer_token"),
    (Config::AccessKey, "access_key"),
    (Config::SasKey, "sas_token"),
    (Config::ClientSecret, "client_secret"),
    (Config::FederatedTokenFile, "workload_identity"),
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Key {
    Library(Config),
    ConnectionString,
    /// The library cannot log in with one.
    Certificate,
}

/// The library's client for `container`. It sends no request. `settings` override the environment.
pub fn client(
    container: &str,
    settings: &BTreeMap<String, String>,
    timeout: Duration,
) -> Result<MicrosoftAzure, String> {
    check_container(container)?;
    let mut variables = Variables::read(settings)?;
    if let Some(string) = variables.find(Key::ConnectionString) {
        let fields = connection_string::parse(string)?;
        // Its credentials are those of its account.
        if fields.credential_type().is_some() {
            (variables.0).retain(|variable| !variable.key.selects_credentials());
        }
        // An explicit AZURE_ALLOW_HTTP overrides its protocol.
        let has_flag = variables.get(ALLOW_HTTP).is_some();
        let is_overridden = |key| has_flag && key == Key::Library(ALLOW_HTTP);
        (variables.0).extend(
            fields
                .0
                .into_iter()
                .filter(|field| !is_overridden(field.key)),
        );
    }
    variables.check_agreement()?;
    variables.check_location()?;
    variables.check_credentials()?;
    let is_plaintext = variables.is_on(Config::UseEmulator)
        || (variables.get(Config::Endpoint)).is_some_and(Variable::is_plaintext);
    let mut base = MicrosoftAzureBuilder::new()
        .with_retry(no_retries())
        .with_http_connector(Connector::new(Service::Azure, is_plaintext)?)
        .with_credential_type(variables.credential_type().unwrap_or("auto"));
    if variables.get(Config::Endpoint).is_some() {
        base = base.with_account(UNUSED_ACCOUNT);
    }
    let timeout = format!("{}ms", timeout.as_millis());
    let may_be_invalid = |key| {
        !matches!(
            key,
            Key::Library(Config::AccountName | Config::Endpoint | Config::Client(_))
        )
    };
    variables.build(may_be_invalid, |variables| {
        (variables.into_iter())
            .fold(base.clone(), apply)
            .with_container_name(container)
            .with_config(Config::Client(ClientConfigKey::Timeout), &timeout)
            .build()
    })
}

fn apply(builder: MicrosoftAzureBuilder, variable: &Variable<Key>) -> MicrosoftAzureBuilder {
    match variable.key {
        // The library appends a slash, and AKS ends AZURE_AUTHORITY_HOST with one.
        Key::Library(key @ (Config::Endpoint | Config::AuthorityHost)) => {
            builder.with_config(key, variable.value.trim_end_matches('/'))
        }
        Key::Library(key) => builder.with_config(key, &variable.value),
        Key::ConnectionString | Key::Certificate => builder,
    }
}

fn check_container(name: &str) -> Result<(), String> {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    if (3..=63).contains(&name.len()) && name.chars().all(is_allowed) {
        return Ok(());
    }
    Err("the container's name must consist of 3 to 63 lowercase letters, digits and `-`. The account belongs in AZURE_STORAGE_ACCOUNT".to_owned())
}

impl Key {
    fn parse(name: &str) -> Option<Key> {
        Some(match name {
            "azure_storage_connection_string" => Key::ConnectionString,
            "azure_client_certificate_path" => Key::Certificate,
            "azure_storage_account" => Key::Library(Config::AccountName),
            "azure_storage_key" => Key::Library(Config::AccessKey),
            "azure_storage_service_endpoint" => Key::Library(Config::Endpoint),
            _ => Key::Library(name.parse().ok()?),
        })
    }

    fn selects_credentials(self) -> bool {
        (CREDENTIALS.iter()).any(|(key, _)| self == Key::Library(*key))
    }
}

impl Setting for Key {
    const SERVICE: Service = Service::Azure;
    const EXAMPLES: &str = "`account`, `endpoint` and `allow.http`";
    const DEFAULT_SERVER: &str = "Azure's public cloud";

    fn of_variable(name: &str) -> Option<Key> {
        // App Service and Container Apps set it.
        if name == "IDENTITY_ENDPOINT" {
            return Some(Key::Library(Config::MsiEndpoint));
        }
        // The library reads it too, but it often names another service, which would get the credentials.
        if name == "AZURE_ENDPOINT" {
            return None;
        }
        Key::parse(&name.to_ascii_lowercase()).filter(|_| name.starts_with("AZURE_"))
    }

    fn of_setting(name: &str) -> Option<Key> {
        let key = Key::parse(&format!("azure_storage_{name}"));
        match key.or_else(|| Key::parse(&format!("azure_{name}")))? {
            // `client` sets these keys itself.
            Key::Library(Config::ContainerName | Config::Client(ClientConfigKey::Timeout)) => None,
            key => Some(key),
        }
    }

    fn displaces(self, other: Key) -> bool {
        // It might take precedence.
        self.selects_credentials() && other.selects_credentials()
    }

    fn syntax(self) -> Syntax {
        match self {
            Key::Library(Config::Endpoint) => Syntax::Endpoint,
            Key::Library(Config::AuthorityHost | Config::MsiEndpoint) => Syntax::Url,
            Key::Library(Config::AccessKey | Config::SasKey | Config::Token | Config::ClientId) => {
                Syntax::Word
            }
            Key::Library(Config::Client(key)) => Syntax::of_client(key),
            _ => Syntax::Line,
        }
    }
}

impl Variables<Key> {
    fn get(&self, key: Config) -> Option<&Variable<Key>> {
        self.find(Key::Library(key))
    }

    fn is_on(&self, key: Config) -> bool {
        self.get(key).and_then(|flag| parse_flag(&flag.value)) == Some(true)
    }

    /// `None` leaves the choice to the library: the Azure CLI, or a managed identity.
    fn credential_type(&self) -> Option<&'static str> {
        let mut credentials = CREDENTIALS.into_iter();
        credentials.find_map(|(key, name)| self.get(key).map(|_| name))
    }

    /// Most keys have several spellings, and the order of the environment must not choose an account.
    fn check_agreement(&self) -> Result<(), String> {
        for variable in &self.0 {
            let last = self.find(variable.key).unwrap_or(variable);
            if last.value != variable.value {
                let mut names = [&variable.name, &last.name];
                names.sort();
                return Err(format!("{} and {} differ. Remove one", names[0], names[1]));
            }
        }
        Ok(())
    }

    fn check_location(&self) -> Result<(), String> {
        let (account, endpoint) = (self.get(Config::AccountName), self.get(Config::Endpoint));
        if let Some(account) = account {
            check_account(account)?;
        }
        if self.is_on(Config::UseEmulator) {
            return endpoint.map_or(Ok(()), |endpoint| {
                Err(format!(
                    "the emulator has an endpoint of its own. Remove {}",
                    endpoint.name
                ))
            });
        }
        if account.is_none() && (endpoint.is_none() || self.get(Config::AccessKey).is_some()) {
            return Err(
                "set AZURE_STORAGE_ACCOUNT or AZURE_STORAGE_CONNECTION_STRING to name the storage account".to_owned(),
            );
        }
        // The endpoint would win, and only a request with a key would fail there.
        if let Some((account, endpoint)) = account.zip(endpoint)
            && account_of(&endpoint.value)
                .is_some_and(|own| !own.eq_ignore_ascii_case(&account.value))
        {
            return Err(format!(
                "{} and {} name different accounts. Remove one",
                account.name, endpoint.name
            ));
        }
        let servers = [endpoint, self.get(Config::AuthorityHost)];
        match servers.into_iter().flatten().find(|url| url.is_plaintext()) {
            Some(url) if !self.is_on(ALLOW_HTTP) => Err(format!(
                "{} has no TLS, which needs AZURE_ALLOW_HTTP=true",
                url.name
            )),
            _ => Ok(()),
        }
    }

    fn check_credentials(&self) -> Result<(), String> {
        if let Some(token) = self.get(Config::SasKey)
            && (token.value.contains("://") || !token.value.contains("sig="))
        {
            return Err(format!(
                "{} must be the query of a SAS URL, with its `sig=` and without the address",
                token.name
            ));
        }
        let mut selectors = CREDENTIALS.into_iter();
        let Some(selector) = selectors.find_map(|(key, _)| self.get(key)) else {
            let is_chosen =
                self.get(Config::CredentialType).is_some() || self.is_on(Config::UseAzureCli);
            return match self.find(Key::Certificate) {
                Some(certificate) if !is_chosen => Err(format!(
                    "{} is not supported. Use a client secret, a workload identity or a managed identity",
                    certificate.name
                )),
                _ => Ok(()),
            };
        };
        if !matches!(
            selector.key,
            Key::Library(Config::ClientSecret | Config::FederatedTokenFile)
        ) {
            return Ok(());
        }
        match (self.get(Config::ClientId), self.get(Config::AuthorityId)) {
            // The tenant becomes a part of a URL.
            (Some(_), Some(tenant)) if !is_name(&tenant.value) => {
                Err(format!("{} {NAME_RULE}", tenant.name))
            }
            (Some(_), Some(_)) => Ok(()),
            _ => Err(format!(
                "{} needs AZURE_CLIENT_ID and AZURE_TENANT_ID",
                selector.name
            )),
        }
    }
}

/// The account becomes a part of the host's name.
fn check_account(account: &Variable<Key>) -> Result<(), String> {
    if account.value.chars().all(|c| c.is_ascii_alphanumeric()) {
        return Ok(());
    }
    Err(format!(
        "{} must consist of letters and digits",
        account.name
    ))
}

/// The account that an endpoint of Azure names. A custom domain names none.
fn account_of(endpoint: &str) -> Option<String> {
    let url = Url::parse(endpoint).ok()?;
    let host = url.host_str()?;
    let is_of_azure = host.contains(".blob.core.") || host.contains(".blob.storage.azure.");
    // A suffix such as `-secondary` may follow the account.
    let account = host.split(['.', '-']).next().filter(|_| is_of_azure)?;
    Some(account.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_endpoint_of_another_service_is_ignored() {
        let endpoint = Some(Key::Library(Config::Endpoint));
        assert_eq!(Key::of_variable("AZURE_STORAGE_ENDPOINT"), endpoint);
        assert_eq!(Key::of_variable("AZURE_ENDPOINT"), None);
    }

    #[test]
    fn an_endpoint_of_another_account_is_rejected() {
        for (host, is_accepted) in [
            ("staging.blob.core.invalid", true),
            ("staging-secondary.blob.core.invalid", true),
            ("staging.privatelink.blob.core.invalid", true),
            ("files.blob.invalid", true),
            ("production.blob.core.invalid", false),
            ("production.z1.blob.storage.azure.invalid", false),
        ] {
            let variable = |key, value: &str| {
                Variable::new("V".to_owned(), Key::Library(key), value).expect(value)
            };
            let variables = Variables(vec![
                variable(Config::AccountName, "Staging"),
                variable(Config::Endpoint, &format!("https://{host}/")),
            ]);
            assert_eq!(variables.check_location().is_ok(), is_accepted, "{host}");
        }
    }
}
