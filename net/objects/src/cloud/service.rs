//! The cloud APIs that a store's URL can name.

use std::fmt;

/// The API of an object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// Amazon S3 or a compatible server: `s3://BUCKET/PREFIX`.
    S3,
    /// Azure Blob Storage: `az://CONTAINER/PREFIX`.
    Azure,
}

impl Service {
    /// The service of `url`, and the text after its scheme.
    #[must_use]
    pub fn of(url: &str) -> Option<(Service, &str)> {
        match url.split_once("://")? {
            ("s3", location) => Some((Service::S3, location)),
            ("az", location) => Some((Service::Azure, location)),
            _ => None,
        }
    }

    /// The form of its URLs.
    #[must_use]
    pub fn url_form(self) -> &'static str {
        match self {
            Service::S3 => "s3://BUCKET/PREFIX",
            Service::Azure => "az://CONTAINER/PREFIX",
        }
    }

    /// The start of the names of its environment variables.
    pub(super) fn variable_prefix(self) -> &'static str {
        match self {
            Service::S3 => "AWS_",
            Service::Azure => "AZURE_",
        }
    }

    /// The smallest part of an upload, except the last.
    pub(super) fn part_bytes_min(self) -> i64 {
        match self {
            Service::S3 => 5 << 20,
            // A blob has at most 50,000 blocks, and a segment up to 2 GiB.
            Service::Azure => 64 << 10,
        }
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Service::S3 => "S3",
            Service::Azure => "Azure",
        })
    }
}
