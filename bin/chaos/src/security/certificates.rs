//! Creates a certificate authority for one run, and the brokers' certificate. No key is saved.

use std::error::Error;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use trialog_tls::{Context, Listener};

/// The brokers' settings, and the authority's certificate in PEM.
pub fn issue(host: &str) -> Result<(Context, String), Box<dyn Error>> {
    let mut authority = CertificateParams::default();
    authority
        .distinguished_name
        .push(DnType::CommonName, "trialog chaos authority");
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let authority_key = KeyPair::generate()?;
    let trusted = authority.self_signed(&authority_key)?.pem();

    let mut broker =
        CertificateParams::new([host, "localhost", "127.0.0.1", "::1"].map(str::to_owned))?;
    broker.distinguished_name.push(DnType::CommonName, host);
    broker.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    broker.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate()?;
    let certificate = broker.signed_by(&key, &Issuer::new(authority, authority_key))?;

    let listener = Listener {
        name: "chaos",
        accepts: true,
        ..Listener::default()
    };
    let context = Context::listener(listener, &|name| match name {
        "ssl.keystore.type" => Some("PEM".to_owned()),
        "ssl.keystore.key" => Some(key.serialize_pem()),
        "ssl.keystore.certificate.chain" => Some(certificate.pem()),
        _ => None,
    });
    Ok((context.map_err(|error| error.to_string())?, trusted))
}
