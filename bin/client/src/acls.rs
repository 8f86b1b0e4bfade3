//! Lists, creates and deletes ACLs (KIP-140, KIP-290).

use trialog_wire::wire::create_acls_request::AclCreation;
use trialog_wire::wire::delete_acls_request::DeleteAclsFilter;
use trialog_wire::wire::{
    CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, ErrorCode, Str,
};

use super::admin::{await_on_all_brokers, change};
use super::cluster::Client;
use super::error::{Error, Result};

/// An ACL with Kafka's codes. As a filter, `None` and the code `ANY` match everything.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
pub struct Acl {
    pub principal: Option<Str>,
    pub resource_type: i8,
    pub name: Option<Str>,
    pub pattern: i8,
    pub permission: i8,
    pub operation: i8,
    pub host: Option<Str>,
}

/// The ACLs that match any of `filters`, sorted.
pub fn list(client: &mut Client, filters: &[Acl]) -> Result<Vec<Acl>> {
    let mut acls = Vec::new();
    for filter in filters {
        acls.extend(client.retry(|client| {
            let broker = client.any_broker()?;
            describe(client, &broker, filter)
        })?);
    }
    Ok(sorted(acls))
}

/// Creates `acls`. One that exists is no error.
pub fn create(client: &mut Client, acls: &[Acl]) -> Result<()> {
    let creations = acls.iter().cloned().map(|acl| AclCreation {
        resource_type: acl.resource_type,
        resource_name: acl.name.unwrap_or_default(),
        resource_pattern_type: acl.pattern,
        principal: acl.principal.unwrap_or_default(),
        host: acl.host.unwrap_or_default(),
        operation: acl.operation,
        permission_type: acl.permission,
        ..Default::default()
    });
    let request = CreateAclsRequest {
        creations: creations.collect(),
        ..Default::default()
    };
    change(client, "add the ACLs", ErrorCode::NONE, |client| {
        let results = client.call_any(&request)?.results.into_iter();
        let results = results.map(|result| (result.error_code, result.error_message));
        Ok(results.max_by_key(|(code, _)| *code != ErrorCode::NONE))
    })?;
    await_visibility(client, acls.last(), true);
    Ok(())
}

/// Deletes the ACLs that match any of `filters`, and returns them.
pub fn delete(client: &mut Client, filters: &[Acl]) -> Result<Vec<Acl>> {
    let filters = filters.iter().cloned().map(|filter| DeleteAclsFilter {
        resource_type_filter: filter.resource_type,
        resource_name_filter: filter.name,
        pattern_type_filter: filter.pattern,
        principal_filter: filter.principal,
        host_filter: filter.host,
        operation: filter.operation,
        permission_type: filter.permission,
        ..Default::default()
    });
    let request = DeleteAclsRequest {
        filters: filters.collect(),
        ..Default::default()
    };
    let mut deleted = Vec::new();
    change(client, "remove the ACLs", ErrorCode::NONE, |client| {
        let mut results = Vec::new();
        for result in client.call_any(&request)?.filter_results {
            results.push((result.error_code, result.error_message));
            for acl in result.matching_acls {
                results.push((acl.error_code, acl.error_message));
                deleted.push(Acl {
                    principal: Some(acl.principal),
                    resource_type: acl.resource_type,
                    name: Some(acl.resource_name),
                    pattern: acl.pattern_type,
                    permission: acl.permission_type,
                    operation: acl.operation,
                    host: Some(acl.host),
                });
            }
        }
        Ok(results
            .into_iter()
            .max_by_key(|(code, _)| *code != ErrorCode::NONE))
    })?;
    await_visibility(client, deleted.last(), false);
    Ok(sorted(deleted))
}

/// Sorts `acls`, and removes duplicates.
pub fn sorted(mut acls: Vec<Acl>) -> Vec<Acl> {
    acls.sort();
    acls.dedup();
    acls
}

/// The changes of one request become visible together, so one of them is enough.
fn await_visibility(client: &mut Client, changed: Option<&Acl>, exists: bool) {
    if let Some(acl) = changed {
        await_on_all_brokers(client, |client, broker| {
            Ok(describe(client, broker, acl)?.contains(acl) == exists)
        });
    }
}

fn describe(client: &mut Client, broker: &str, filter: &Acl) -> Result<Vec<Acl>> {
    let request = DescribeAclsRequest {
        resource_type_filter: filter.resource_type,
        resource_name_filter: filter.name.clone(),
        pattern_type_filter: filter.pattern,
        principal_filter: filter.principal.clone(),
        host_filter: filter.host.clone(),
        operation: filter.operation,
        permission_type: filter.permission,
        ..Default::default()
    };
    let response = client.call(broker, &request)?;
    Error::check(
        response.error_code,
        response.error_message.as_ref(),
        "list the ACLs",
    )?;
    let acls = response.resources.iter().flat_map(|resource| {
        resource.acls.iter().map(|acl| Acl {
            principal: Some(acl.principal.clone()),
            resource_type: resource.resource_type,
            name: Some(resource.resource_name.clone()),
            pattern: resource.pattern_type,
            permission: acl.permission_type,
            operation: acl.operation,
            host: Some(acl.host.clone()),
        })
    });
    Ok(acls.collect())
}
