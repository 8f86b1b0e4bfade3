//! The ACL APIs on a node without an authorizer.

use trialog_wire::wire::create_acls_request::AclCreation;
use trialog_wire::wire::delete_acls_request::DeleteAclsFilter;
use trialog_wire::wire::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, ErrorCode};

use super::Caller;

pub fn disabled(caller: &mut Caller) {
    let (resource_type, operation, permission_type) = (2, 3, 3);
    let creation = AclCreation {
        resource_type,
        operation,
        permission_type,
        ..Default::default()
    };
    caller.each_of_ours(
        |_| CreateAclsRequest {
            creations: vec![creation.clone()],
            ..Default::default()
        },
        |_, response| assert_eq!(response.results[0].error_code, ErrorCode::SECURITY_DISABLED),
    );
    let filter = DeleteAclsFilter {
        resource_type_filter: resource_type,
        operation,
        permission_type,
        ..Default::default()
    };
    caller.each_of_ours(
        |_| DeleteAclsRequest {
            filters: vec![filter.clone()],
            ..Default::default()
        },
        |_, response| {
            assert_eq!(
                response.filter_results[0].error_code,
                ErrorCode::SECURITY_DISABLED
            )
        },
    );
    caller.each_of_ours(
        |_| DescribeAclsRequest {
            resource_type_filter: resource_type,
            operation,
            permission_type,
            ..Default::default()
        },
        |_, response| assert_eq!(response.error_code, ErrorCode::SECURITY_DISABLED),
    );
}
