//! Where a backup is stored.

use std::collections::BTreeMap;

use trialog_client::properties::Override;
use trialog_objects::Service;
use trialog_objects::bucket::Access;
use trialog_terminal::exit::Failure;
use trialog_transfer::backup::Store;

use super::flags::by_name;
use super::session::Session;

pub const NO_BACKUP: &str =
    "there is no backup at this location. Check the URL, or write one with `trialog backup run`.";

#[derive(clap::Args)]
pub struct Location {
    /// The backup: s3://BUCKET/PREFIX, az://CONTAINER/PREFIX, or a directory.
    url: String,
    /// Set endpoint, region, allow.http or another setting of S3. It overrides the AWS_* variable
    /// of that name. Keep credentials in those variables. Repeatable.
    #[arg(long, value_name = "NAME=VALUE")]
    s3: Vec<Override>,
    /// Set account, endpoint or another setting of Azure. It overrides the AZURE_* variable of that
    /// name. Keep credentials in those variables. Repeatable.
    #[arg(long, value_name = "NAME=VALUE", conflicts_with = "s3")]
    azure: Vec<Override>,
}

impl Location {
    /// The `session` has installed the panic hook, which must come before a store.
    pub fn open(&self, access: Access, session: &Session) -> Result<Store, Failure> {
        let port = self
            .url
            .rsplit_once(':')
            .map(|(_, port)| port.parse::<u16>());
        if matches!(port, Some(Ok(_))) && !self.url.contains('/') {
            return Err(Failure::usage(
                "the backup's location looks like HOST:PORT. Pass a broker with -b, and start a directory with ./",
            ));
        }
        Store::open(
            &self.url,
            &self.settings()?,
            access,
            session.timeout,
            &session.observer(),
        )
        .map_err(|error| error.of("cannot open the backup:").into())
    }

    fn settings(&self) -> Result<BTreeMap<String, String>, Failure> {
        let (flag, service, pairs) = if self.azure.is_empty() {
            ("--s3", Service::S3, &self.s3)
        } else {
            ("--azure", Service::Azure, &self.azure)
        };
        if !pairs.is_empty() && Service::of(&self.url).is_some_and(|(named, _)| named != service) {
            return Err(Failure::usage(format_args!(
                "{flag} applies only to {}. The settings of S3 take --s3, and those of Azure take --azure.",
                service.url_form()
            )));
        }
        by_name(flag, pairs)
    }
}
