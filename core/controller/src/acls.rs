//! CreateAcls and DeleteAcls. The changes of one request are one batch.

use std::collections::BTreeSet;

use trialog_base::acl::{self, Acl, Acls, Filter, Operation, ResourceType};
use trialog_base::rng::{Purpose, Rng};
use trialog_metadata::features::HOST_RANGES_FROM;
use trialog_wire::create_acls_request::AclCreation;
use trialog_wire::create_acls_response::AclCreationResult;
use trialog_wire::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use trialog_wire::ids::Uuid;
use trialog_wire::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse, ErrorCode,
    MetadataRecord, RemoveAccessControlEntryRecord,
};

use super::{ApiError, Controller, Outcome, REQUEST_RECORDS_MAX, VersionedRecord};

/// The most text in the new ACLs of one request, so that their batch stays below Kafka's limit of 8 MiB.
const TEXT_BYTES_MAX: usize = 7 << 20;
/// The most ACLs in a DeleteAcls response. Each filter lists its matches, so overlapping filters would amplify the request.
const MATCHES_MAX: usize = 10 * REQUEST_RECORDS_MAX;
/// No further filter of a DeleteAcls is applied after this many comparisons with ACLs, so that the step stays short.
const COMPARISONS_MAX: usize = 1_000_000;

impl Controller {
    /// Creates the valid ACLs of `request`. An ACL that exists already counts as created.
    pub fn create_acls(
        &mut self,
        request: &CreateAclsRequest,
        rng: &Rng,
    ) -> Outcome<CreateAclsResponse> {
        let reject = |error: ApiError| {
            created(
                Vec::new(),
                request.creations.iter().map(|_| Err(error.clone())),
            )
        };
        if self.config.authorizer().is_none() {
            return reject(no_authorizer());
        }
        let (mut new, mut results, mut bytes) = (Acls::default(), Vec::new(), 0);
        let mut records: Vec<MetadataRecord> = Vec::new();
        // Each batch starts at another offset, so no two requests draw the same ids.
        let subject = self.image.offset.0.unsigned_abs();
        let mut ids = (0..).map(|nth| Uuid::random_from(rng.bits(Purpose::AclId, subject, nth)));
        for creation in &request.creations {
            let result = self.check_acl(creation);
            let acl = acl_of(creation);
            if result.is_ok() && !self.image.acls.contains(&acl) && !new.contains(&acl) {
                bytes += acl.resource_name.len() + acl.principal.len() + acl.host.len();
                if records.len() == REQUEST_RECORDS_MAX || bytes > TEXT_BYTES_MAX {
                    return reject(ApiError::new(
                        ErrorCode::POLICY_VIOLATION,
                        "The request creates too many ACLs at once.",
                    ));
                }
                let id = ids
                    .find(|id| self.image.acls.get(*id).is_none())
                    .unwrap_or(Uuid::ZERO);
                let acl = Acl { id, ..acl };
                records.push(acl.clone().into());
                new.insert(acl);
            }
            results.push(result);
        }
        created(self.write(records), results.into_iter())
    }

    /// Deletes the ACLs that any filter of `request` selects.
    pub fn delete_acls(&mut self, request: &DeleteAclsRequest) -> Outcome<DeleteAclsResponse> {
        let reject = |error: ApiError| {
            deleted(
                Vec::new(),
                request.filters.iter().map(|_| Err(error.clone())),
            )
        };
        if self.config.authorizer().is_none() {
            return reject(no_authorizer());
        }
        let (mut ids, mut results, mut matches, mut comparisons) =
            (BTreeSet::new(), Vec::new(), 0, 0);
        for filter in request.filters.iter().map(Filter::from) {
            if !filter.is_valid() {
                results.push(Err(invalid("The filter has an unknown type or operation.")));
                continue;
            }
            if comparisons > COMPARISONS_MAX {
                return reject(invalid(
                    "The request has too many filters without a resource name and principal. Send fewer at a time.",
                ));
            }
            let (acls, compared) = self.image.acls.select(&filter);
            comparisons += compared;
            ids.extend(acls.iter().map(|acl| acl.id));
            matches += acls.len();
            if ids.len() > REQUEST_RECORDS_MAX || matches > MATCHES_MAX {
                return reject(invalid(format!(
                    "One request may delete at most {REQUEST_RECORDS_MAX} ACLs."
                )));
            }
            results.push(Ok(acls.into_iter().map(matching_acl).collect()));
        }
        let records = ids.into_iter().map(|id| {
            RemoveAccessControlEntryRecord {
                id,
                ..Default::default()
            }
            .into()
        });
        deleted(self.write(records.collect()), results.into_iter())
    }

    fn check_acl(&self, acl: &AclCreation) -> Result<(), ApiError> {
        let kind = ResourceType::from_code(acl.resource_type);
        let is_range = acl.host.contains('/');
        let texts = [&acl.resource_name, &acl.principal, &acl.host];
        let why = if kind.is_none() {
            "The resource type is invalid."
        } else if kind == Some(ResourceType::Cluster) && acl.resource_name != acl::CLUSTER_NAME {
            "The name of the cluster resource must be kafka-cluster."
        } else if acl.resource_name.is_empty() {
            "The resource name is empty."
        } else if ![acl::LITERAL, acl::PREFIXED].contains(&acl.resource_pattern_type) {
            "The pattern type must be literal or prefixed."
        } else if Operation::from_code(acl.operation).is_none() {
            "The operation is invalid."
        } else if ![acl::ALLOW, acl::DENY].contains(&acl.permission_type) {
            "The permission type must be allow or deny."
        } else if !acl.principal.contains(':') {
            "The principal must have the form TYPE:NAME, such as User:alice."
        } else if acl.host.is_empty() {
            "The host is empty. Use * for all hosts."
        } else if texts.iter().any(|text| i16::try_from(text.len()).is_err()) {
            "A resource name, principal or host may have at most 32767 bytes."
        } else if is_range && self.image.metadata_version() < HOST_RANGES_FROM {
            let why = "A host in CIDR notation needs metadata.version 4.4-IV1 or later.";
            return Err(ApiError::new(ErrorCode::UNSUPPORTED_VERSION, why));
        } else if is_range && !acl::is_valid_range(&acl.host) {
            "The host is not valid CIDR notation, such as 10.0.0.0/8."
        } else {
            return Ok(());
        };
        Err(invalid(why))
    }
}

fn no_authorizer() -> ApiError {
    ApiError::new(ErrorCode::SECURITY_DISABLED, "No Authorizer is configured.")
}

fn invalid(why: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::INVALID_REQUEST, why)
}

/// Copies the texts, so that the image does not keep the request's frame alive.
fn acl_of(creation: &AclCreation) -> Acl {
    Acl {
        resource_type: creation.resource_type,
        resource_name: creation.resource_name.detached(),
        pattern_type: creation.resource_pattern_type,
        principal: creation.principal.detached(),
        host: creation.host.detached(),
        operation: creation.operation,
        permission_type: creation.permission_type,
        ..Default::default()
    }
}

fn matching_acl(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        error_message: None,
        resource_type: acl.resource_type,
        resource_name: acl.resource_name.clone(),
        pattern_type: acl.pattern_type,
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation,
        permission_type: acl.permission_type,
        ..Default::default()
    }
}

fn created(
    records: Vec<VersionedRecord>,
    results: impl Iterator<Item = Result<(), ApiError>>,
) -> Outcome<CreateAclsResponse> {
    let results = results.map(|result| match result {
        Ok(()) => AclCreationResult::default(),
        Err(error) => AclCreationResult {
            error_code: error.code,
            error_message: error.text(),
            ..Default::default()
        },
    });
    let response = CreateAclsResponse {
        results: results.collect(),
        ..Default::default()
    };
    Outcome { records, response }
}

fn deleted(
    records: Vec<VersionedRecord>,
    results: impl Iterator<Item = Result<Vec<DeleteAclsMatchingAcl>, ApiError>>,
) -> Outcome<DeleteAclsResponse> {
    let results = results.map(|result| match result {
        Ok(matching_acls) => DeleteAclsFilterResult {
            error_message: None,
            matching_acls,
            ..Default::default()
        },
        Err(error) => DeleteAclsFilterResult {
            error_code: error.code,
            error_message: error.text(),
            ..Default::default()
        },
    });
    let response = DeleteAclsResponse {
        filter_results: results.collect(),
        ..Default::default()
    };
    Outcome { records, response }
}
