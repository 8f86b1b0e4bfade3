//! Which credentials a command uses, and the variables that it rejects.

use std::fs;
use std::process::Command;

use trialog_tests::broker::binary;
use trialog_tests::cli::Process;

use super::azurite::{KEY, SAS, assert_no_secret};
use super::variables;
use crate::tiered::s3::mock::{Mock, Operation, Response};

const SECRET: &str = "confidential";
const APPLICATION: [(&str, &str); 2] = [("AZURE_CLIENT_ID", "app"), ("AZURE_TENANT_ID", "tenant")];

/// Runs a command that only lists a folder, and returns its error.
fn list_points(mock: &Mock, own: &[(&str, &str)], flags: &[&str]) -> String {
    let mut command = Command::new(binary());
    command
        .args(["backup", "list", "az://container", "--timeout", "100ms"])
        .args(flags)
        .envs(variables(&mock.endpoint()))
        .envs(own.iter().copied());
    let mut process = Process::spawn(&mut command);
    assert_ne!(process.wait(), 0);
    let error = process.stderr();
    assert!(!error.contains(SECRET), "{error}");
    assert_no_secret(&error);
    error
}

/// An empty container, and the sources of tokens. Each token is the path that has issued it.
fn start_azure() -> Mock {
    let mock = Mock::http();
    mock.inject(|request| {
        let path = &request.path[1..];
        let body = if request.operation == Operation::List {
            "<EnumerationResults><Blobs/><NextMarker/></EnumerationResults>".to_owned()
        } else {
            format!(r#"{{"access_token":"{path}","expires_in":3600,"expires_on":"32472144000"}}"#)
        };
        Some(Response::new(200, body))
    });
    mock
}

#[test]
fn each_kind_of_credentials_is_used() {
    const LOGIN: &str = "Bearer login/tenant/oauth2/v2.0/token";
    let (mock, home) = (start_azure(), tempfile::tempdir().expect("a directory"));
    let file = home.path().join("token");
    fs::write(&file, SECRET).expect("a file");
    let federated = ("AZURE_FEDERATED_TOKEN_FILE", file.to_str().expect("UTF-8"));
    let [client, tenant] = APPLICATION;
    let (account, key) = (("AZURE_STORAGE_ACCOUNT", "a"), ("AZURE_STORAGE_KEY", KEY));
    let with_key = format!("AccountName=b;AccountKey={KEY}\n");
    let with_sas = format!(
        "BlobEndpoint={};SharedAccessSignature={SAS}",
        mock.endpoint()
    );
    let string = "AZURE_STORAGE_CONNECTION_STRING";
    // A SAS is in the query, so it has no header.
    let cases: [(&[(&str, &str)], Option<&str>); 9] = [
        (&[account, key], Some("SharedKey a:")),
        (&[(string, &with_key)], Some("SharedKey b:")),
        (&[(string, &with_sas), key], None),
        (
            &[("AZURE_STORAGE_SAS_TOKEN", SAS), client, tenant, federated],
            None,
        ),
        (&[client, tenant, federated], Some(LOGIN)),
        (
            &[client, tenant, ("AZURE_CLIENT_SECRET", SECRET)],
            Some(LOGIN),
        ),
        (&[client], Some("Bearer identity")),
        (
            &[("AZURE_STORAGE_KEY", " "), (string, "")],
            Some("Bearer identity"),
        ),
        (&[("AZURE_STORAGE_TOKEN", "static")], Some("Bearer static")),
    ];
    for (own, expected) in cases {
        let error = list_points(&mock, own, &[]);
        assert!(error.contains("there is no backup"), "{own:?}: {error}");
        let request = mock.requests(Operation::List).pop().expect("a listing");
        assert_eq!(
            request.query.contains_key("sig"),
            expected.is_none(),
            "{own:?}"
        );
        let header = request.headers.get("authorization");
        let matches = |start| header.is_some_and(|header| header.starts_with(start));
        assert!(
            expected.map_or(header.is_none(), matches),
            "{own:?}: {header:?}"
        );
    }
    list_points(&mock, &[account, key], &["--azure", "account=c"]);
    let request = mock.requests(Operation::List).pop().expect("a listing");
    assert!(request.headers["authorization"].starts_with("SharedKey c:"));
}

#[test]
fn a_proxy_sees_no_request_for_a_managed_identity() {
    let (mock, proxy) = (start_azure(), Mock::http());
    proxy.inject(|_| Some(Response::new(502, "")));
    let url = proxy.endpoint();
    let own = [
        ("IDENTITY_HEADER", SECRET),
        ("AZURE_PROXY_URL", ""),
        ("AZURE_PROXY_EXCLUDES", ""),
        ("HTTP_PROXY", &url),
        ("NO_PROXY", ""),
        ("no_proxy", ""),
    ];
    let error = list_points(&mock, &own, &[]);
    assert!(error.contains("there is no backup"), "{error}");
    let request = mock.requests(Operation::List).pop().expect("a listing");
    assert_eq!(request.headers["authorization"], "Bearer identity");
}

#[test]
fn a_failed_login_names_its_server_and_its_code() {
    let mock = Mock::http();
    let body = format!(r#"{{"error_description":"AADSTS7000215: {SECRET} is invalid"}}"#);
    mock.inject(move |_| Some(Response::new(401, body.clone())));
    let own = [&APPLICATION[..], &[("AZURE_CLIENT_SECRET", SECRET)]].concat();
    let error = list_points(&mock, &own, &[]);
    assert!(
        error.contains("status 401 and error code AADSTS7000215"),
        "{error}"
    );
    let error = list_points(&mock, &[], &[]);
    assert!(
        error.contains("the source of a managed identity"),
        "{error}"
    );
}

#[test]
fn wrong_variables_are_named_before_any_request() {
    let mock = start_azure();
    let with_query = format!("{}/?sig={SECRET}", mock.endpoint());
    let other_account = format!("AccountName=other;AccountKey={KEY}");
    for (name, value) in [
        ("AZURE_STORAGE_KEY", "confidential!"),
        ("AZURE_STORAGE_ACCOUNT", "confidential/"),
        ("AZURE_STORAGE_ACCOUNT_NAME", "other"),
        ("AZURE_STORAGE_SAS_TOKEN", SECRET),
        ("AZURE_STORAGE_SAS_TOKEN", &with_query),
        ("AZURE_STORAGE_ENDPOINT", &with_query),
        ("AZURE_STORAGE_CONNECTION_STRING", SECRET),
        (
            "AZURE_STORAGE_CONNECTION_STRING",
            "AccountKey=confidential!",
        ),
        ("AZURE_STORAGE_CONNECTION_STRING", &other_account),
        ("AZURE_CLIENT_SECRET", SECRET),
        ("AZURE_FEDERATED_TOKEN_FILE", SECRET),
        ("AZURE_CLIENT_CERTIFICATE_PATH", SECRET),
        ("AZURE_CREDENTIAL_TYPE", SECRET),
        ("AZURE_ALLOW_HTTP", "false"),
        ("AZURE_CONNECT_TIMEOUT", "soon"),
        ("AZURE_CA_BUNDLE", "missing.pem"),
    ] {
        let own = [("AZURE_STORAGE_ACCOUNT", "account"), (name, value)];
        let error = list_points(&mock, &own, &[]);
        assert!(error.contains(name), "{name}: {error}");
    }
    let error = list_points(&mock, &[("AZURE_STORAGE_KEY", KEY)], &[]);
    assert!(error.contains("set AZURE_STORAGE_ACCOUNT"), "{error}");
    let error = list_points(&mock, &[], &["--s3", "region=north"]);
    assert!(error.contains("--s3 applies only to s3://"), "{error}");
    list_points(&mock, &[], &["--azure", SECRET]);
    for operation in [Operation::Get, Operation::List, Operation::CreateUpload] {
        assert!(mock.requests(operation).is_empty());
    }
}
