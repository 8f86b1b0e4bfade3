//! DescribeUserScramCredentials and AlterUserScramCredentials. KIP-554.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use trialog_metadata::features::SCRAM_FROM;
use trialog_metadata::{Image, scram_record};
use trialog_sasl::scram::{Hash, ITERATIONS};
use trialog_wire::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use trialog_wire::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use trialog_wire::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use trialog_wire::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse, ErrorCode,
    MetadataRecord, RemoveUserScramCredentialRecord, Str,
};

use super::{ApiError, Controller, Outcome, REQUEST_RECORDS_MAX};

/// Clients use at most 64 bytes. The limit bounds the record, and the hashing in this step.
const SECRET_BYTES_MAX: usize = 1024;

/// Lists the mechanisms and iteration counts of the named users, or of all.
#[must_use]
pub fn describe_scram_credentials(
    image: &Image,
    request: &DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let mut is_repeated = BTreeMap::new();
    for user in request.users.iter().flatten() {
        let entry = is_repeated.entry(&user.name);
        entry.and_modify(|repeated| *repeated = true).or_default();
    }
    if is_repeated.is_empty() {
        is_repeated.extend(image.scram.keys().map(|(user, _)| (user, false)));
    }
    let results = is_repeated.into_iter().map(|(user, is_repeated)| {
        let mut result = DescribeUserScramCredentialsResult {
            user: user.clone(),
            ..Default::default()
        };
        let mut stored = image
            .scram
            .range((user.clone(), i8::MIN)..=(user.clone(), i8::MAX))
            .peekable();
        let (code, message) = if is_repeated {
            let message =
                "Cannot describe SCRAM credentials for the same user twice in a single request";
            (ErrorCode::DUPLICATE_RESOURCE, message)
        } else if stored.peek().is_none() {
            let message = "Attempt to describe a user credential that does not exist";
            (ErrorCode::RESOURCE_NOT_FOUND, message)
        } else {
            let infos = stored.map(|(_, record)| CredentialInfo {
                mechanism: record.mechanism,
                iterations: record.iterations,
                ..Default::default()
            });
            result.credential_infos = infos.collect();
            return result;
        };
        let name: String = user.chars().take(256).collect();
        result.error_code = code;
        result.error_message = Some(format!("{message}: {name}").into());
        result
    });
    DescribeUserScramCredentialsResponse {
        results: results.collect(),
        ..Default::default()
    }
}

impl Controller {
    /// Changes at most one credential of each user.
    pub fn alter_scram_credentials(
        &mut self,
        request: &AlterUserScramCredentialsRequest,
    ) -> Outcome<AlterUserScramCredentialsResponse> {
        let is_too_large = request.deletions.len() + request.upsertions.len() > REQUEST_RECORDS_MAX;
        let is_supported = self.image.metadata_version() >= SCRAM_FROM;
        let mut changes: BTreeMap<&Str, Result<MetadataRecord, ApiError>> = BTreeMap::new();
        let mut decide = |user, change: &dyn Fn() -> Result<MetadataRecord, ApiError>| {
            let reject = |code, why| Err(ApiError::new(code, why));
            match changes.entry(user) {
                Entry::Occupied(mut earlier) if earlier.get().is_ok() => {
                    let why = "A user credential cannot be altered twice in the same request";
                    *earlier.get_mut() = reject(ErrorCode::DUPLICATE_RESOURCE, why);
                }
                Entry::Occupied(_) => {}
                Entry::Vacant(first) => {
                    first.insert(if is_too_large {
                        let why = "Unable to perform excessively large batch operation.";
                        reject(ErrorCode::POLICY_VIOLATION, why)
                    } else if !is_supported {
                        let why = "The current metadata.version does not support SCRAM";
                        reject(ErrorCode::UNSUPPORTED_VERSION, why)
                    } else {
                        change()
                    });
                }
            }
        };
        for deletion in &request.deletions {
            decide(&deletion.name, &|| delete(&self.image, deletion));
        }
        for upsertion in &request.upsertions {
            decide(&upsertion.name, &|| upsert(upsertion));
        }
        let (mut records, mut response) =
            (Vec::new(), AlterUserScramCredentialsResponse::default());
        for (user, change) in changes {
            let mut result = AlterUserScramCredentialsResult {
                user: user.clone(),
                error_message: None,
                ..Default::default()
            };
            match change {
                Ok(record) => records.push(record),
                Err(error) => {
                    (result.error_code, result.error_message) = (error.code, error.text())
                }
            }
            response.results.push(result);
        }
        Outcome {
            records: self.write(records),
            response,
        }
    }
}

fn delete(image: &Image, deletion: &ScramCredentialDeletion) -> Result<MetadataRecord, ApiError> {
    let hash = check(&deletion.name, deletion.mechanism)?;
    let key = (deletion.name.detached(), hash.code());
    if !image.scram.contains_key(&key) {
        let why = "Attempt to delete a user credential that does not exist";
        return Err(ApiError::new(ErrorCode::RESOURCE_NOT_FOUND, why));
    }
    let record = RemoveUserScramCredentialRecord {
        name: key.0,
        mechanism: key.1,
        ..Default::default()
    };
    Ok(record.into())
}

fn upsert(upsertion: &ScramCredentialUpsertion) -> Result<MetadataRecord, ApiError> {
    let hash = check(&upsertion.name, upsertion.mechanism)?;
    let (salted, salt) = (&upsertion.salted_password, &upsertion.salt);
    let why = if upsertion.iterations < *ITERATIONS.start() {
        "Too few iterations"
    } else if upsertion.iterations > *ITERATIONS.end() {
        "Too many iterations"
    } else if salted.is_empty() || salted.len().max(salt.len()) > SECRET_BYTES_MAX {
        "The salted password must have 1 to 1024 bytes, and the salt at most 1024"
    } else {
        let credential = hash.credential(salted, salt, upsertion.iterations);
        return Ok(scram_record(upsertion.name.detached(), hash, credential).into());
    };
    Err(ApiError::new(ErrorCode::UNACCEPTABLE_CREDENTIAL, why))
}

fn check(user: &str, mechanism: i8) -> Result<Hash, ApiError> {
    if user.is_empty() {
        let why = "Username must not be empty";
        return Err(ApiError::new(ErrorCode::UNACCEPTABLE_CREDENTIAL, why));
    }
    let why = "Unknown SCRAM mechanism";
    Hash::from_code(mechanism)
        .ok_or_else(|| ApiError::new(ErrorCode::UNSUPPORTED_SASL_MECHANISM, why))
}
