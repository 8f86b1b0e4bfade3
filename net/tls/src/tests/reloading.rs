//! Replacing the stores of a running listener.

use super::*;
use crate::Reload;

struct Running {
    directory: tempfile::TempDir,
    context: Context,
}

impl Running {
    fn start(listener: Listener<'_>, extra: &str) -> Running {
        let directory = tempfile::tempdir().unwrap();
        let [keys, trusted] = ["keys", "trusted"].map(|name| directory.path().join(name));
        std::fs::write(&keys, fixture("node.pem")).unwrap();
        std::fs::write(&trusted, fixture("ca.pem")).unwrap();
        let (keys, trusted) = (keys.display(), trusted.display());
        let properties = format!(
            "{};ssl.keystore.location={keys};ssl.truststore.location={trusted};{extra}",
            pem("node")
        );
        let context = Context::listener(listener, &lookup(&properties)).unwrap();
        Running { directory, context }
    }

    fn replace(&self, name: &str, content: &[u8]) -> Reload {
        std::fs::write(self.directory.path().join(name), content).unwrap();
        self.context.reload()
    }
}

#[test]
fn a_good_key_store_replaces_the_old_one_and_a_bad_one_does_not() {
    let running = Running::start(
        Listener {
            connects: true,
            ..listener()
        },
        "",
    );
    let serves = |host| connect(&running.context, &client(TRUST), host).is_ok();
    assert_eq!(running.context.reload(), Reload::Unchanged);
    for (content, reason) in [
        (fixture("renewed.pem")[..600].to_vec(), "corrupt, truncated"),
        (fixture("expired.pem"), "expired at"),
        (fixture("alice.pem"), "ssl.allow.dn.changes"),
        (fixture("elsewhere.pem"), "ssl.allow.san.changes"),
        (fixture("foreign.pem"), "other nodes would reject"),
    ] {
        let Reload::Rejected(error) = running.replace("keys", &content) else {
            panic!("accepted: {reason}");
        };
        assert_says(error, reason);
        assert!(serves("localhost") && !serves("renewed.test"));
    }
    assert_eq!(
        running.replace("keys", &fixture("renewed.pem")),
        Reload::Replaced
    );
    assert!(serves("renewed.test"));
    assert_eq!(running.context.reload(), Reload::Unchanged);
}

#[test]
fn names_may_change_if_the_properties_allow_it() {
    let running = Running::start(
        listener(),
        "ssl.allow.dn.changes=true;ssl.allow.san.changes=true",
    );
    assert_eq!(
        running.replace("keys", &fixture("version1.pem")),
        Reload::Replaced
    );
    assert_says(
        running.context.certificates(),
        "\"CN=localhost\", valid until 21",
    );
}

#[test]
fn a_new_trust_store_applies_to_clients_that_have_connected_before() {
    let running = Running::start(listener(), "ssl.client.auth=required");
    let clients = [client(&pem("alice")), client(&pem("foreign"))];
    let accepted = || {
        clients
            .each_ref()
            .map(|client| connect(&running.context, client, "localhost").is_ok())
    };
    assert_eq!(accepted(), [true, false]);
    assert_eq!(
        running.replace("trusted", &fixture("foreign-ca.pem")),
        Reload::Replaced
    );
    assert_eq!(accepted(), [false, true]);
}
