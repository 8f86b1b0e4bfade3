//! Checks which ACLs the filters of DescribeAcls and DeleteAcls select, as in Kafka's `AclBindingFilter`.

use std::collections::BTreeSet;

use trialog_base::acl::Acl;
use trialog_base::collect::set_of;
use trialog_wire::wire::ApiKey;

use super::response::succeeded;
use super::{Case, covers};
use crate::message::Value;

const ANY: i64 = 1;
/// The pattern type that selects every ACL that applies to a name.
const MATCH: i64 = 2;

/// Resource type, pattern type, operation and permission type; then resource name, principal and host.
type Fields<'a> = ([i64; 4], [&'a str; 3]);

pub(super) fn fields(acl: &Acl) -> Fields<'_> {
    let codes = [
        acl.resource_type,
        acl.pattern_type,
        acl.operation,
        acl.permission_type,
    ];
    (
        codes.map(i64::from),
        [&acl.resource_name, &acl.principal, &acl.host].map(|text| text.as_str()),
    )
}

/// The codes are those of the protocol, because a response may have invalid ones.
pub(super) fn describe(acl: &Fields) -> String {
    let ([resource, pattern, operation, permission], [name, principal, host]) = acl;
    format!(
        "of {principal} at {host} for {name:?} (resource type {resource}, pattern type {pattern}, operation {operation}, permission type {permission})"
    )
}

pub(super) fn check(case: &Case, response: &Value) -> Result<(), String> {
    match case.api {
        ApiKey::DescribeAcls if succeeded(response) => {
            let resources = response.get("resources").items().iter();
            let listed = resources.flat_map(|resource| {
                resource
                    .get("acls")
                    .items()
                    .iter()
                    .map(move |acl| listed(resource, acl))
            });
            compare(case, case.request, listed.collect())
        }
        ApiKey::DeleteAcls => {
            let filters = case.request.get("filters").items().iter();
            let results = filters.zip(response.get("filter_results").items());
            results
                .filter(|(_, result)| succeeded(result))
                .try_for_each(|(filter, result)| {
                    let deleted = result.get("matching_acls").items().iter();
                    compare(case, filter, deleted.map(|acl| listed(acl, acl)).collect())
                })
        }
        _ => Ok(()),
    }
}

fn listed<'a>(resource: &'a Value, acl: &'a Value) -> Fields<'a> {
    let codes = [
        resource.get("resource_type"),
        resource.get("pattern_type"),
        acl.get("operation"),
        acl.get("permission_type"),
    ];
    let texts = [
        resource.get("resource_name"),
        acl.get("principal"),
        acl.get("host"),
    ];
    (
        codes.map(|code| code.int().unwrap_or(0)),
        texts.map(|text| text.text().unwrap_or("")),
    )
}

fn compare<'a>(
    case: &Case<'a>,
    filter: &Value,
    actual: BTreeSet<Fields<'a>>,
) -> Result<(), String> {
    let selected = case.image.acls.iter().filter(|acl| selects(filter, acl));
    let expected: BTreeSet<Fields> = set_of(selected.map(fields));
    match expected.symmetric_difference(&actual).next() {
        Some(acl) if expected.contains(acl) => Err(format!(
            "left out the ACL {}, which the filter selects",
            describe(acl)
        )),
        Some(acl) => Err(format!(
            "returned the ACL {}, which the filter does not select",
            describe(acl)
        )),
        None => Ok(()),
    }
}

fn selects(filter: &Value, acl: &Acl) -> bool {
    let has_code =
        |field, code: i8| [Some(ANY), Some(code.into())].contains(&filter.get(field).int());
    let has_text = |field, text: &str| {
        filter
            .get(field)
            .text()
            .is_none_or(|expected| expected == text)
    };
    let has_pattern = match filter.get("pattern_type_filter").int() {
        Some(MATCH) => filter
            .get("resource_name_filter")
            .text()
            .is_none_or(|name| covers(acl, name)),
        _ => {
            has_code("pattern_type_filter", acl.pattern_type)
                && has_text("resource_name_filter", &acl.resource_name)
        }
    };
    has_pattern
        && has_code("resource_type_filter", acl.resource_type)
        && has_code("operation", acl.operation)
        && has_code("permission_type", acl.permission_type)
        && has_text("principal_filter", &acl.principal)
        && has_text("host_filter", &acl.host)
}
