//! The client of Azure Blob Storage: its requests against Azurite, and its credentials and the
//! errors that Azurite cannot send against a mock.
//!
//! Each test names an endpoint, a login server and a source of managed identities on the loopback
//! interface, because the defaults are Azure's own.

pub mod azurite;
mod credentials;
mod requests;

/// The environment of a process that must contact only `endpoint`, without any credentials.
pub fn variables(endpoint: &str) -> Vec<(String, String)> {
    let inherited = std::env::vars().filter(|(name, _)| name.starts_with("AZURE_"));
    let mut variables = Vec::from_iter(inherited.map(|(name, _)| (name, String::new())));
    let own = [
        ("AZURE_STORAGE_ENDPOINT", endpoint),
        ("AZURE_AUTHORITY_HOST", &format!("{endpoint}/login/")),
        ("IDENTITY_ENDPOINT", &format!("{endpoint}/identity")),
        ("AZURE_ALLOW_HTTP", "true"),
        // A request for any remote host would go to `endpoint` too.
        ("AZURE_PROXY_URL", endpoint),
        ("AZURE_PROXY_EXCLUDES", "127.0.0.0/8"),
    ];
    variables.extend(own.map(|(name, value)| (name.to_owned(), value.to_owned())));
    variables
}
