//! The ACLs and quotas of a cluster, and the names of its SCRAM users. It has no secret.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use trialog_client::{Client, Result, acls, quotas, users};
use trialog_core::wire::{ApiKey, ErrorCode, Str};

/// The code that matches every value in an ACL filter.
const ANY: i8 = 1;
const ACLS_PER_REQUEST: usize = 1000;

/// What decides which clients may use a cluster, and how much.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Access {
    /// Empty without an authorizer.
    pub acls: Vec<Acl>,
    /// The client quotas.
    pub quotas: Vec<Quota>,
    /// The SCRAM users. No request returns their keys, so an operator must create them again.
    pub users: BTreeSet<String>,
}

/// An ACL, with Kafka's codes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct Acl {
    pub principal: String,
    pub host: String,
    pub resource_type: i8,
    pub name: String,
    pub pattern: i8,
    pub operation: i8,
    pub permission: i8,
}

/// The quotas of one entity.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Quota {
    /// A name for each entity type. `None` is the default of that type.
    pub entity: BTreeMap<String, Option<String>>,
    /// The values as text, because JSON has no infinity.
    pub values: BTreeMap<String, String>,
}

impl Access {
    pub(super) fn read(client: &mut Client) -> Result<Access> {
        let filter = acls::Acl {
            principal: None,
            resource_type: ANY,
            name: None,
            pattern: ANY,
            permission: ANY,
            operation: ANY,
            host: None,
        };
        let acls = if_served(client, ApiKey::DescribeAcls, |client| {
            acls::list(client, &[filter])
        })?;
        let quotas = if_served(client, ApiKey::DescribeClientQuotas, quotas::list)?;
        let users = if_served(client, ApiKey::DescribeUserScramCredentials, |client| {
            users::list(client, None)
        })?;
        let quotas = quotas.into_iter().map(|(entity, values)| Quota {
            entity: entity
                .iter()
                .map(|(kind, name)| (kind.to_string(), name.as_ref().map(Str::to_string)))
                .collect(),
            values: values
                .iter()
                .map(|(key, value)| (key.to_string(), value.to_string()))
                .collect(),
        });
        Ok(Access {
            acls: acls.into_iter().map(Acl::from).collect(),
            quotas: quotas.collect(),
            users: users
                .iter()
                .map(|credential| credential.user.to_string())
                .collect(),
        })
    }

    /// Adds the ACLs to those that the cluster has.
    pub(crate) fn write_acls(&self, client: &mut Client) -> Result<()> {
        let acls = Vec::from_iter(self.acls.iter().cloned().map(acls::Acl::from));
        acls.chunks(ACLS_PER_REQUEST)
            .try_for_each(|chunk| acls::create(client, chunk))
    }

    pub(crate) fn write_quotas(&self, client: &mut Client) -> Result<()> {
        for Quota { entity, values } in self.quotas.iter().cloned() {
            let entity = entity
                .into_iter()
                .map(|(kind, name)| (kind.into(), name.map(Str::from)));
            let values = values
                .into_iter()
                .map(|(key, value)| (key.into(), value.parse().ok()));
            quotas::alter(client, &entity.collect(), &values.collect())?;
        }
        Ok(())
    }
}

/// A cluster without the feature has nothing to list. A denied request stays an error.
fn if_served<T: Default>(
    client: &mut Client,
    api: ApiKey,
    list: impl FnOnce(&mut Client) -> Result<T>,
) -> Result<T> {
    let (_, version) = client.retry(|client| client.any_broker_version(api))?;
    match version.map(|_| list(client)).transpose() {
        Err(error) if error.code == ErrorCode::SECURITY_DISABLED => Ok(T::default()),
        result => result.map(Option::unwrap_or_default),
    }
}

impl From<acls::Acl> for Acl {
    fn from(acl: acls::Acl) -> Acl {
        let text = |text: Option<Str>| text.unwrap_or_default().to_string();
        Acl {
            principal: text(acl.principal),
            host: text(acl.host),
            resource_type: acl.resource_type,
            name: text(acl.name),
            pattern: acl.pattern,
            operation: acl.operation,
            permission: acl.permission,
        }
    }
}

impl From<Acl> for acls::Acl {
    fn from(acl: Acl) -> acls::Acl {
        acls::Acl {
            principal: Some(acl.principal.into()),
            host: Some(acl.host.into()),
            resource_type: acl.resource_type,
            name: Some(acl.name.into()),
            pattern: acl.pattern,
            operation: acl.operation,
            permission: acl.permission,
        }
    }
}
