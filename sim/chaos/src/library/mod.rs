//! Recognizes the library of a client, so that advice can use its names.

mod table;

use std::collections::BTreeMap;
use std::fmt;

use trialog_wire::wire::{ApiKey, ApiVersionsRequest, Message, Reader};

use crate::verdict::Cause;
pub use table::LIBRARIES;
pub(crate) use table::{NEUTRAL, Terms};

const VERSION_CHARS_MAX: usize = 32;

/// A client library, with the bindings and frameworks on top of it.
#[derive(Debug)]
pub struct Library {
    /// Its name in findings and on the command line.
    pub name: &'static str,
    /// The beginnings of the software names that it sends in ApiVersions (KIP-511).
    software_names: &'static [&'static str],
    /// Whether the software version is the library's. sarama may send the application's.
    reports_version: bool,
    /// A part of its default client id.
    client_id: Option<&'static str>,
    /// For a library that sends no software name: combinations of request versions that mark it.
    fingerprints: &'static [&'static [(ApiKey, i16)]],
    pub(crate) has_idempotence: bool,
    /// Its own retries keep the timestamps of records, so a new timestamp proves a new send.
    pub(crate) keeps_timestamps: bool,
    pub(crate) terms: Terms,
    bugs: &'static [KnownBug],
}

/// A bug that `tests/chore libraries` reproduces.
#[derive(Debug)]
struct KnownBug {
    causes: &'static [Cause],
    /// The major and minor version without it, if the library reports its version.
    fixed_in: Option<[u32; 2]>,
    text: &'static str,
}

/// What a client has revealed of its library.
#[derive(Debug, Default)]
pub(crate) struct Signs {
    client_id: String,
    /// The name and the version.
    software: Option<(String, String)>,
    versions: BTreeMap<ApiKey, i16>,
}

/// The library of one client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Software<'a> {
    pub library: &'static Library,
    version: Option<&'a str>,
    /// Only its client id or its request versions suggest the library.
    pub is_guess: bool,
}

impl Library {
    /// The library with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Library> {
        find(|library| library.name == name)
    }
}

impl Signs {
    pub fn new(client_id: &str) -> Signs {
        Signs {
            client_id: client_id.to_owned(),
            ..Signs::default()
        }
    }

    pub fn on_request(&mut self, api: ApiKey, version: i16, body: &Reader) {
        self.versions.insert(api, version);
        if api == ApiKey::ApiVersions
            && let Ok(request) = ApiVersionsRequest::decode(&mut body.clone(), version)
            && !request.client_software_name.is_empty()
        {
            // A binding of librdkafka puts its own version first, as in 2.3.0-rdkafka-2.3.0.
            let version = request.client_software_version.rsplit("rdkafka-").next();
            let version = version.unwrap_or_default().trim_start_matches('v');
            self.software = Some((
                request.client_software_name.to_string(),
                version.chars().take(VERSION_CHARS_MAX).collect(),
            ));
        }
    }

    /// The library that the user has `named` takes precedence.
    pub fn software(&self, named: Option<&'static Library>) -> Option<Software<'_>> {
        let version_of = |library: &Library| {
            let (name, version) = self.software.as_ref()?;
            let mut names = library.software_names.iter();
            names
                .any(|start| name.starts_with(start))
                .then_some(version.as_str())
        };
        let certain = named.or_else(|| find(|library| version_of(library).is_some()));
        let library = certain.or_else(|| self.guess())?;
        Some(Software {
            library,
            version: version_of(library).filter(|_| library.reports_version),
            is_guess: certain.is_none(),
        })
    }

    fn guess(&self) -> Option<&'static Library> {
        let has_used = |(api, version): &(ApiKey, i16)| self.versions.get(api) == Some(version);
        find(|library| {
            library
                .client_id
                .is_some_and(|id| self.client_id.contains(id))
        })
        .or_else(|| {
            find(|library| {
                library
                    .fingerprints
                    .iter()
                    .any(|versions| versions.iter().all(has_used))
            })
        })
    }
}

impl Software<'_> {
    /// Describes a bug of this version that looks like `cause` on the wire.
    pub fn known_bug(self, cause: Cause) -> Option<&'static str> {
        let version = self.version.and_then(|version| {
            let mut numbers = version.split('.').map(|number| number.parse::<u32>().ok());
            Some([numbers.next()??, numbers.next()??])
        });
        let bug = self.library.bugs.iter().find(|bug| {
            bug.causes.contains(&cause)
                && bug
                    .fixed_in
                    .is_none_or(|fixed| version.is_some_and(|version| version < fixed))
        });
        bug.map(|bug| bug.text)
    }
}

impl fmt::Display for Software<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.library.name)?;
        self.version
            .map_or(Ok(()), |version| write!(f, " {version}"))
    }
}

fn find(matches: impl Fn(&Library) -> bool) -> Option<&'static Library> {
    LIBRARIES.into_iter().find(|library| matches(library))
}
