//! Reads and writes the ACLs and quotas of a cluster, and reads the names of its SCRAM users.

use trialog_client::{Client, Result, acls, quotas, users};
use trialog_transfer_core::backup::{Access, Acl, Quota};
use trialog_wire::wire::{ApiKey, ErrorCode, Str};

/// The code that matches every value in an ACL filter.
const ANY: i8 = 1;
const ACLS_PER_REQUEST: usize = 1000;

pub fn read(client: &mut Client) -> Result<Access> {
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
        acls: acls.into_iter().map(saved_acl).collect(),
        quotas: quotas.collect(),
        users: users
            .iter()
            .map(|credential| credential.user.to_string())
            .collect(),
    })
}

/// Adds the ACLs to those that the cluster has.
pub fn write_acls(access: &Access, client: &mut Client) -> Result<()> {
    let acls = Vec::from_iter(access.acls.iter().cloned().map(client_acl));
    acls.chunks(ACLS_PER_REQUEST)
        .try_for_each(|chunk| acls::create(client, chunk))
}

pub fn write_quotas(access: &Access, client: &mut Client) -> Result<()> {
    for Quota { entity, values } in access.quotas.iter().cloned() {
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

fn saved_acl(acl: acls::Acl) -> Acl {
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

/// The ACL as the client takes it.
#[must_use]
pub fn client_acl(acl: Acl) -> acls::Acl {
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
