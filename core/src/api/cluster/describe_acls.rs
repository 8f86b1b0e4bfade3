//! DescribeAcls: the committed ACLs that a filter selects, grouped by resource pattern.

use std::collections::BTreeMap;

use trialog_base::acl::{Acls, Filter};
use trialog_base::config::Config;
use trialog_wire::describe_acls_response::{AclDescription, DescribeAclsResource};
use trialog_wire::{DescribeAclsRequest, DescribeAclsResponse, ErrorCode};

pub fn handle(request: &DescribeAclsRequest, config: &Config, acls: &Acls) -> DescribeAclsResponse {
    let failed = |error_code, message: &'static str| DescribeAclsResponse {
        error_code,
        error_message: Some(message.into()),
        ..Default::default()
    };
    if config.authorizer().is_none() {
        return failed(
            ErrorCode::SECURITY_DISABLED,
            "No Authorizer is configured on the broker",
        );
    }
    let mut patterns: BTreeMap<_, Vec<AclDescription>> = BTreeMap::new();
    for acl in acls.select(&Filter::from(request)).0 {
        let pattern = (acl.resource_type, &acl.resource_name, acl.pattern_type);
        patterns.entry(pattern).or_default().push(AclDescription {
            principal: acl.principal.clone(),
            host: acl.host.clone(),
            operation: acl.operation,
            permission_type: acl.permission_type,
            ..Default::default()
        });
    }
    let resources = patterns
        .into_iter()
        .map(
            |((resource_type, name, pattern_type), acls)| DescribeAclsResource {
                resource_type,
                resource_name: name.clone(),
                pattern_type,
                acls,
                ..Default::default()
            },
        );
    DescribeAclsResponse {
        resources: resources.collect(),
        ..Default::default()
    }
}
