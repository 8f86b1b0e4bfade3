//! Azurite, Microsoft's emulator of Azure Storage, on the loopback interface.

use std::process::Command;

use trialog_tests::broker::{free_address, root};
use trialog_tests::cli::Process;
use trialog_tests::wait::until;

/// The key of the account `account`.
pub const KEY: &str = "Y29uZmlkZW50aWFsLWtleS1vZi10aGUtdGVzdHMh";
/// Grants reads, writes, deletions and listings in the container. It is signed with [`KEY`].
pub const SAS: &str = "sv=2021-12-02&sr=c&sp=rwdl&se=2999-01-01T00%3A00%3A00Z&sig=uZXwl%2Brr1QLeqrq3YeaUlvDFehyub%2B6PthDlGUrnHbA%3D";
/// It may create the container. Azurite takes no batch with it, and so no deletion.
const ACCOUNT_SAS: &str = "sv=2021-12-02&ss=b&srt=sco&sp=rwdlac&se=2999-01-01T00:00:00Z&sig=qs2onftJAYTHG9ZTrBE%2Fhx3vtnf8uBCqiFzVj4ZT%2Fv4%3D";

/// An account with the container `container`. It keeps its blobs in memory.
pub struct Azurite {
    /// Its stdout has a line for each request.
    pub process: Process,
    pub endpoint: String,
    _home: tempfile::TempDir,
}

impl Azurite {
    pub fn start() -> Azurite {
        let (home, address) = (tempfile::tempdir().expect("a directory"), free_address());
        let (host, port) = address.split_once(':').expect("a port");
        let mut node = Command::new("node");
        node.arg(root().join(".cache/azurite/node_modules/azurite/dist/src/blob/main.js"))
            .args(["--disableTelemetry", "--inMemoryPersistence"])
            .args(["--blobHost", host, "--blobPort", port])
            .env("AZURITE_ACCOUNTS", format!("account:{KEY}"))
            .current_dir(home.path());
        let azurite = Azurite {
            process: Process::spawn(&mut node),
            endpoint: format!("http://{address}/account"),
            _home: home,
        };
        until("Azurite listens", || {
            azurite.process.stdout().contains("successfully listens")
        });
        azurite.request("PUT", "restype=container");
        azurite
    }

    /// As Azurite's manual shows it.
    pub fn connection_string(&self) -> String {
        format!(
            "DefaultEndpointsProtocol=http;AccountName=account;AccountKey={KEY};BlobEndpoint={};",
            self.endpoint
        )
    }

    /// The number of blobs whose names start with `prefix`.
    pub fn blobs(&self, prefix: &str) -> usize {
        let query = format!("restype=container&comp=list&prefix={prefix}");
        self.request("GET", &query).matches("<Blob>").count()
    }

    fn request(&self, method: &str, query: &str) -> String {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--fail", "--noproxy", "*", "-X", method])
            .arg(format!("{}/container?{query}&{ACCOUNT_SAS}", self.endpoint));
        let mut curl = Process::spawn(&mut curl);
        assert_eq!(curl.wait(), 0);
        curl.stdout()
    }
}

/// Fails if `text` has the key or the signature of the SAS, however they are escaped.
#[track_caller]
pub fn assert_no_secret(text: &str) {
    let (_, signature) = SAS.split_once("sig=").expect("a signature");
    for secret in [KEY, signature] {
        let parts = secret.split(|c: char| !c.is_ascii_alphanumeric());
        let longest = parts.max_by_key(|part| part.len()).expect("a part");
        // An escape sequence leaves two digits at its start.
        assert!(!text.contains(&longest[2..]), "{text}");
    }
}
