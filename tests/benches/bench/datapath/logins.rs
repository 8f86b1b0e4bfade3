//! Clients that connect again and again, each time with a full TLS handshake and a SCRAM login.

use std::time::Instant;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use ring::{digest, hmac};
use trialog_sasl::Secret;
use trialog_sasl::scram::Hash;
use trialog_tests::client::{Client, text};
use trialog_tests::tls;
use trialog_tls::Context;

use super::table::Sample;
use super::target::Target;
use crate::meter::Usage;

pub const MECHANISM: &str = "SCRAM-SHA-256";
/// The argument of `--add-scram`.
pub const CREDENTIAL: &str = "SCRAM-SHA-256=[name=alice,password=secret]";
const PASSWORD: &[u8] = b"secret";
const FIRST_MESSAGE: &str = "n=alice,r=the-nonce-of-the-client";
const RUN_SECONDS: f64 = 3.0;

pub fn run(target: &Target, clients: u32) -> (Sample, Usage) {
    let (address, context) = (target.scram_address(), tls::context(None));
    let mut salted_password = None;
    log_in(address, &context, &mut salted_password);
    let duration = target.settings.duration(RUN_SECONDS);
    let (meter, started) = (target.meter(), Instant::now());
    let repeat = || {
        let (mut salted_password, mut count) = (salted_password.clone(), 0_u32);
        while started.elapsed() < duration {
            log_in(address, &context, &mut salted_password);
            count += 1;
        }
        count
    };
    let logins: u32 = std::thread::scope(|scope| {
        let threads = Vec::from_iter((0..clients).map(|_| scope.spawn(repeat)));
        let counts = threads.into_iter().map(|thread| thread.join());
        counts.map(|count| count.expect("the logins succeed")).sum()
    });
    let rate = f64::from(logins) / started.elapsed().as_secs_f64();
    let usage = meter.finish_operations(logins);
    let figures = [("Logins/s", rate), ("CPU ms each", usage.broker_cpu)];
    (Sample::of(figures), usage)
}

/// Keeps the salted password, which would otherwise take most of the machine's CPU time. A broker
/// never computes it.
fn log_in(address: &str, context: &Context, salted_password: &mut Option<Secret>) {
    let mut client = Client::connect_tls(address, context).expect("a handshake");
    let handshake = SaslHandshakeRequest::default().with_mechanism(text(MECHANISM));
    let response = client.call(1, &handshake).expect("a response");
    assert_eq!(response.error_code, 0, "{response:?}");
    let challenge = exchange(&mut client, format!("n,,{FIRST_MESSAGE}"));
    let attribute = |name| {
        let value = challenge.split(',').find_map(|it| it.strip_prefix(name));
        value.unwrap_or_else(|| panic!("no {name} in {challenge}"))
    };
    let salted_password = salted_password.get_or_insert_with(|| {
        let salt = BASE64_STANDARD.decode(attribute("s=")).expect("a salt");
        let iterations = attribute("i=").parse().expect("a count");
        Hash::Sha256.salted_password(PASSWORD, &salt, iterations)
    });
    // RFC 5802, section 3.
    let sign = |key: &[u8], message: &str| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), message.as_bytes())
    };
    let client_key = sign(&salted_password.0, "Client Key");
    let stored_key = digest::digest(&digest::SHA256, client_key.as_ref());
    let last_message = format!("c=biws,r={}", attribute("r="));
    let signed = format!("{FIRST_MESSAGE},{challenge},{last_message}");
    let signature = sign(stored_key.as_ref(), &signed);
    let pairs = client_key.as_ref().iter().zip(signature.as_ref());
    let proof = BASE64_STANDARD.encode(Vec::from_iter(pairs.map(|(a, b)| a ^ b)));
    exchange(&mut client, format!("{last_message},p={proof}"));
}

fn exchange(client: &mut Client, message: String) -> String {
    let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
    let response = client.call(2, &request).expect("a response");
    assert_eq!(response.error_code, 0, "{response:?}");
    String::from_utf8(response.auth_bytes.into()).expect("text")
}
