//! Builds a release from the binary under test, and uses its files outside the checkout. Only ports and paths differ.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use trialog_tests::broker::{binary, finish, free_port, root};
use trialog_tests::cli::{Process, start_dev};
use trialog_tests::wait::until;

const TIMEOUT: Duration = Duration::from_secs(300);

fn release(out: &Path, binary: &Path, parts: &[&str]) -> Process {
    let mut command = Command::new(root().join("bin/deploy/release"));
    command.arg("--binary").arg(binary).arg("--out").arg(out);
    Process::spawn(command.arg("--fast").args(parts))
}

/// A shell in `home` that finds the binary of the package that is unpacked there.
fn shell(home: &Path, script: &str) -> Command {
    let path = std::env::var("PATH").unwrap();
    let mut command = Command::new("sh");
    command.args(["-ec", script]).current_dir(home);
    command.env("PATH", format!("{}/usr/bin:{path}", home.display()));
    command
}

/// Runs a script that must succeed, and returns its stdout.
fn run(home: &Path, script: &str) -> String {
    let (status, out, err) = finish(&mut shell(home, script), TIMEOUT);
    assert!(status.success(), "{script}: {status}\n{out}{err}");
    out
}

#[test]
#[ignore = "needs dpkg"]
fn the_package_runs_the_quick_start_and_its_unit() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    assert_eq!(release(home, &binary(), &["tarball", "deb"]).wait(), 0);
    run(
        home,
        "sha256sum --check SHA256SUMS-*
         dpkg-deb --extract trialog_*.deb .
         mkdir tarball
         tar -xf trialog-*.tar.gz -C tarball --strip-components 1
         cmp tarball/trialog usr/bin/trialog
         cmp tarball/THIRD-PARTY-NOTICES.txt usr/share/doc/trialog/THIRD-PARTY-NOTICES.txt
         grep -q '^object_store .*: NOTICE' tarball/THIRD-PARTY-NOTICES.txt
         test -f tarball/bin/deploy/trialog.service",
    );
    let version = run(home, "dpkg-deb --field trialog_*.deb Version");
    assert_eq!(
        run(home, "tarball/trialog --version"),
        format!("trialog {}", version.replace('~', "-"))
    );
    run_quick_start(home);
    run_unit(home);
}

/// Runs the commands of the README that the package contains.
fn run_quick_start(home: &Path) {
    let readme = run(home, "cd usr/share/doc/trialog; cat README.md");
    let mut blocks = readme.split("```sh\n").skip(1);
    let block = blocks.find(|block| block.starts_with("trialog topic create"));
    let (commands, _) = block.unwrap().split_once("```").unwrap();
    let (mut node, greeting) = start_dev(&mut shell(home, "exec trialog dev --port 0"));
    let address = greeting.bootstrap;
    let printed = run(
        home,
        &format!("export TRIALOG_BOOTSTRAP_SERVER={address}\n{commands}"),
    );
    assert_eq!(printed.matches("hello ").count(), 10, "{printed}");
    assert!(printed.contains("Lag: 990\n"), "{printed}");
    node.stop();
}

/// Formats the packaged configuration as its comment says, and runs the unit's command with the unit's environment.
fn run_unit(home: &Path) {
    let ports = [9092, 9093, 9404].map(|port| (format!(":{port}"), format!(":{}", free_port())));
    let localize = |file: &str| {
        let mut text = std::fs::read_to_string(home.join(file)).unwrap();
        for (port, free) in &ports {
            text = text.replace(port, free);
        }
        for path in ["/usr/bin/", "/etc/trialog/", "/var/lib/trialog"] {
            text = text.replace(path, &format!("{}{path}", home.display()));
        }
        std::fs::write(home.join(file), &text).unwrap();
        text
    };
    let after = |text: &str, prefix: &str| {
        let (_, rest) = text.split_once(prefix).unwrap();
        rest.lines().next().unwrap().to_owned()
    };
    let unit = localize("lib/systemd/system/trialog.service");
    let properties = localize("etc/trialog/server.properties");
    localize("etc/trialog/environment");
    let service = |command: &str| {
        let environment = after(&unit, "EnvironmentFile=-");
        let script = format!("set -a; . {environment}; exec {command}");
        Process::spawn(&mut shell(home, &script))
    };

    service("trialog health").fails(1, "no health check responds");
    let (user, start) = (after(&unit, "User="), after(&unit, "ExecStart="));
    service(&format!("env STATE_DIRECTORY=/elsewhere {start}")).fails(1, "does not exist");
    let mut unformatted = service(&format!(
        "env -u MANAGERPID NOTIFY_SOCKET=notify USER={user} STATE_DIRECTORY={}/var/lib/trialog {start}",
        home.display()
    ));
    unformatted.fails(78, "does not exist");
    assert!(after(&unit, "RestartPreventExitStatus=").contains("78"));
    let hint = after(&unformatted.stderr(), "`runuser -u trialog -- ");
    run(home, hint.split_once('`').unwrap().0);
    run(home, "rm -r var/lib/trialog/data");
    run(home, &after(&properties, "runuser -u trialog -- "));
    let mut node = service(&start);
    until("the node is ready", || {
        service("trialog health").wait() == 0
    });
    let address = format!("127.0.0.1{}", ports[0].1);
    run(home, &format!("echo kept | trialog produce t -b {address}"));
    assert_eq!(
        run(home, &format!("trialog consume t -e -b {address}")),
        "kept\n"
    );
    node.stop();
}

#[test]
#[ignore = "needs buildah"]
fn the_image_has_only_the_binary_certificates_and_licences() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    assert_eq!(release(home, &binary(), &["image"]).wait(), 0);
    run(home, "tar -xf trialog-*.oci.tar");
    let read = |path: &str| serde_json::from_str::<Value>(&run(home, &format!("cat {path}")));
    let blob = |descriptor: &Value| {
        let digest = descriptor["digest"].as_str().unwrap();
        format!("blobs/{}", digest.replace(':', "/"))
    };
    let manifest = read(&blob(&read("index.json").unwrap()["manifests"][0])).unwrap();
    let config = &read(&blob(&manifest["config"])).unwrap()["config"];
    assert_eq!(config["Entrypoint"], json!(["/trialog"]));
    assert_eq!(config["Cmd"], json!(["start"]));
    assert_eq!(config["User"], "1000:1000");

    let layer = blob(&manifest["layers"][0]);
    let listing = run(home, &format!("tar --numeric-owner -tvf {layer}"));
    let volume = listing
        .lines()
        .find(|line| line.ends_with(" var/lib/trialog/"));
    assert!(volume.unwrap().contains(" 1000/1000 "), "{listing}");
    // The binary under test is not static, so it brings its libraries.
    let mut files: Vec<&str> = listing
        .lines()
        .filter_map(|line| line.rsplit(' ').next())
        .filter(|name| !name.ends_with('/') && !name.contains(".so."))
        .collect();
    files.sort_unstable();
    assert_eq!(
        files,
        [
            "etc/ssl/certs/ca-certificates.crt",
            "licenses/LICENSE",
            "licenses/THIRD-PARTY-NOTICES.txt",
            "trialog"
        ]
    );
}

#[test]
fn the_script_rejects_wrong_arguments() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    release(home, &binary(), &["rpm"]).fails(64, "unknown argument rpm");
    release(home, &home.join("absent"), &["tarball"]).fails(1, "is not an executable file");
    release(home, Path::new("/usr/bin/env"), &["tarball"]).fails(1, "is not a trialog binary");
    assert_eq!(run(home, "ls"), "");
}
