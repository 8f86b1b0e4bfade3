//! Lists, sets and deletes SCRAM credentials (KIP-554). A password never leaves this process.

use bytes::Bytes;
use trialog_sasl::Entropy;
use trialog_sasl::scram::Hash;
use trialog_wire::wire::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use trialog_wire::wire::describe_user_scram_credentials_request::UserName;
use trialog_wire::wire::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest, ErrorCode, Str,
};

use super::admin::{await_on_all_brokers, change};
use super::cluster::Client;
use super::error::{Error, Result};

/// The public part of a credential.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
pub struct Credential {
    pub user: Str,
    pub hash: Hash,
    pub iterations: i32,
}

/// The credentials of one user or of all, sorted.
pub fn list(client: &mut Client, user: Option<&Str>) -> Result<Vec<Credential>> {
    client.retry(|client| {
        let broker = client.any_broker()?;
        describe(client, &broker, user)
    })
}

/// Creates or replaces a credential.
pub fn set(client: &mut Client, credential: &Credential, password: &str) -> Result<()> {
    let Credential {
        user,
        hash,
        iterations,
    } = credential;
    let salt: Entropy = rand::random();
    let upsertion = ScramCredentialUpsertion {
        name: user.clone(),
        mechanism: hash.code(),
        iterations: *iterations,
        salt: Bytes::copy_from_slice(&salt),
        salted_password: hash
            .salted_password(password.as_bytes(), &salt, *iterations)
            .0,
        ..Default::default()
    };
    let request = AlterUserScramCredentialsRequest {
        upsertions: vec![upsertion],
        ..Default::default()
    };
    alter(
        client,
        &format!("set the password of user {user}"),
        &request,
        credential,
    )
}

/// Deletes a credential.
pub fn delete(client: &mut Client, credential: &Credential) -> Result<()> {
    let deletion = ScramCredentialDeletion {
        name: credential.user.clone(),
        mechanism: credential.hash.code(),
        ..Default::default()
    };
    let request = AlterUserScramCredentialsRequest {
        deletions: vec![deletion],
        ..Default::default()
    };
    alter(
        client,
        &format!("delete user {}", credential.user),
        &request,
        credential,
    )
}

/// A request may change only one credential of a user.
fn alter(
    client: &mut Client,
    action: &str,
    request: &AlterUserScramCredentialsRequest,
    credential: &Credential,
) -> Result<()> {
    change(client, action, ErrorCode::RESOURCE_NOT_FOUND, |client| {
        let result = client.call_any(request)?.results.pop();
        Ok(result.map(|result| (result.error_code, result.error_message)))
    })?;
    await_on_all_brokers(client, |client, broker| {
        Ok(
            describe(client, broker, Some(&credential.user))?.contains(credential)
                == request.deletions.is_empty(),
        )
    });
    Ok(())
}

fn describe(client: &mut Client, broker: &str, user: Option<&Str>) -> Result<Vec<Credential>> {
    // An empty list selects all users. Null does too, but Apache Kafka never responds if it denies that request.
    let users = user.map(|name| {
        vec![UserName {
            name: name.clone(),
            ..Default::default()
        }]
    });
    let response = client.call(
        broker,
        &DescribeUserScramCredentialsRequest {
            users: Some(users.unwrap_or_default()),
            ..Default::default()
        },
    )?;
    Error::check(
        response.error_code,
        response.error_message.as_ref(),
        "list the users",
    )?;
    let mut credentials = Vec::new();
    for result in response
        .results
        .iter()
        .filter(|result| result.error_code != ErrorCode::RESOURCE_NOT_FOUND)
    {
        Error::check(
            result.error_code,
            result.error_message.as_ref(),
            format_args!("describe user {}", result.user),
        )?;
        for info in &result.credential_infos {
            let hash = Hash::from_code(info.mechanism).ok_or_else(|| {
                Error::fatal(format_args!(
                    "user {} has an unknown mechanism",
                    result.user
                ))
            })?;
            credentials.push(Credential {
                user: result.user.clone(),
                hash,
                iterations: info.iterations,
            });
        }
    }
    credentials.sort();
    Ok(credentials)
}
