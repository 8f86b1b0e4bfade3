//! Selects the password-based cipher or MAC that a store names: PBES2 (RFC 8018), or a scheme of PKCS12 (RFC 7292).

use std::num::NonZeroU32;

use aes::{Aes128, Aes192, Aes256};
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt, InnerIvInit, KeyInit};
use der::asn1::OctetStringRef;
use der::{Any, Decode, Sequence};
use des::TdesEde3;
use pkcs12::kdf::{Pkcs12KeyType, derive_key};
use pkcs12::mac_data::MacData;
use pkcs12::pbe_params::{EncryptedPrivateKeyInfo, Pbes2Params, Pkcs12PbeParams};
use rc2::Rc2;
use ring::{hmac, pbkdf2};
use rustls::pki_types::PrivateKeyDer;
use sha1::Sha1;
use sha2::{Sha256, Sha384, Sha512};
use x509_cert::spki::AlgorithmIdentifierOwned;

use super::{StoreError, other, utf16};
use crate::asn1::{self, Malformed, RawSequence};

/// Java's limit. It bounds the time that a corrupt file can take.
const ITERATIONS_MAX: u32 = 5_000_000;

/// Decrypts an `EncryptedPrivateKeyInfo`.
pub(super) fn decrypt_key(
    encrypted: &[u8],
    password: &str,
) -> Result<PrivateKeyDer<'static>, StoreError> {
    let info: EncryptedPrivateKeyInfo = asn1::decode_first(encrypted)?;
    let key = decrypt(
        &info.encryption_algorithm,
        info.encrypted_data.as_bytes(),
        password,
    )?;
    Ok(PrivateKeyDer::Pkcs8(
        key.ok_or(StoreError::WrongKeyPassword)?.into(),
    ))
}

/// Decrypts a DER sequence. Returns `None` if the password is wrong.
pub(super) fn decrypt(
    algorithm: &AlgorithmIdentifierOwned,
    ciphertext: &[u8],
    password: &str,
) -> Result<Option<Vec<u8>>, StoreError> {
    let scheme = algorithm.oid.to_string();
    let parameters = algorithm.parameters.as_ref().ok_or(Malformed)?;
    let plaintext = match scheme.as_str() {
        "1.2.840.113549.1.5.13" => pbes2(parameters, ciphertext, password)?,
        "1.2.840.113549.1.12.1.3" => pkcs12_pbe::<TdesEde3>(24, parameters, ciphertext, password)?,
        "1.2.840.113549.1.12.1.5" => pkcs12_pbe::<Rc2>(16, parameters, ciphertext, password)?,
        "1.2.840.113549.1.12.1.6" => pkcs12_pbe::<Rc2>(5, parameters, ciphertext, password)?,
        _ => return Err(unsupported(&scheme)),
    };
    // One wrong password in 256 yields valid padding.
    Ok(plaintext.filter(|plaintext| RawSequence::from_der(plaintext).is_ok()))
}

/// Checks the `MacData` of a PKCS12 store.
pub(super) fn verify_mac(mac: &MacData, content: &[u8], password: &str) -> Result<(), StoreError> {
    let digest = mac.mac.algorithm.oid.to_string();
    let tag = mac.mac.digest.as_bytes();
    let salt = mac.mac_salt.as_bytes();
    let rounds = iterations(mac.iterations)?;
    type Kdf = fn(&[u8], &[u8], Pkcs12KeyType, i32, usize) -> Vec<u8>;
    let (algorithm, kdf): (_, Kdf) = match digest.as_str() {
        "1.3.14.3.2.26" => (hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, derive_key::<Sha1>),
        "2.16.840.1.101.3.4.2.1" => (hmac::HMAC_SHA256, derive_key::<Sha256>),
        "2.16.840.1.101.3.4.2.2" => (hmac::HMAC_SHA384, derive_key::<Sha384>),
        "2.16.840.1.101.3.4.2.3" => (hmac::HMAC_SHA512, derive_key::<Sha512>),
        _ => return Err(unsupported(&digest)),
    };
    let key_len = algorithm.digest_algorithm().output_len();
    let key = kdf(
        &terminated(password),
        salt,
        Pkcs12KeyType::Mac,
        rounds.get().cast_signed(),
        key_len,
    );
    hmac::verify(&hmac::Key::new(algorithm, &key), content, tag)
        .map_err(|_| StoreError::WrongPassword)
}

/// The type of this name in `pkcs12` requires `prf`, which is omitted for HMAC-SHA1.
#[derive(Sequence)]
struct Pbkdf2Params<'a> {
    salt: OctetStringRef<'a>,
    iterations: i32,
    key_length: Option<u32>,
    prf: Option<AlgorithmIdentifierOwned>,
}

fn pbes2(
    parameters: &Any,
    ciphertext: &[u8],
    password: &str,
) -> Result<Option<Vec<u8>>, StoreError> {
    const HMAC_SHA1: &str = "1.2.840.113549.2.7";
    let Pbes2Params { kdf, encryption } = parameters.decode_as()?;
    let function = kdf.oid.to_string();
    if function != "1.2.840.113549.1.5.12" {
        return Err(unsupported(&function));
    }
    let kdf: Pbkdf2Params<'_> = kdf.parameters.as_ref().ok_or(Malformed)?.decode_as()?;
    let salt = kdf.salt.as_bytes();
    let rounds = iterations(kdf.iterations)?;
    let prf = kdf
        .prf
        .map_or(HMAC_SHA1.to_owned(), |prf| prf.oid.to_string());
    let prf = match prf.as_str() {
        HMAC_SHA1 => pbkdf2::PBKDF2_HMAC_SHA1,
        "1.2.840.113549.2.9" => pbkdf2::PBKDF2_HMAC_SHA256,
        "1.2.840.113549.2.10" => pbkdf2::PBKDF2_HMAC_SHA384,
        "1.2.840.113549.2.11" => pbkdf2::PBKDF2_HMAC_SHA512,
        _ => return Err(unsupported(&prf)),
    };
    type Decrypt = fn(&[u8], &[u8], &[u8]) -> Option<Vec<u8>>;
    let (key_len, decrypt): (_, Decrypt) = match encryption.oid.to_string().as_str() {
        "2.16.840.1.101.3.4.1.2" => (16, cbc::<Aes128>),
        "2.16.840.1.101.3.4.1.22" => (24, cbc::<Aes192>),
        "2.16.840.1.101.3.4.1.42" => (32, cbc::<Aes256>),
        "1.2.840.113549.3.7" => (24, cbc::<TdesEde3>),
        cipher => return Err(unsupported(cipher)),
    };
    let mut key = vec![0; key_len];
    pbkdf2::derive(prf, rounds, salt, password.as_bytes(), &mut key);
    let iv = encryption.parameters.ok_or(Malformed)?;
    let iv: OctetStringRef<'_> = iv.decode_as()?;
    Ok(decrypt(&key, iv.as_bytes(), ciphertext))
}

fn pkcs12_pbe<C: BlockCipherDecrypt + KeyInit>(
    key_len: usize,
    parameters: &Any,
    ciphertext: &[u8],
    password: &str,
) -> Result<Option<Vec<u8>>, Malformed> {
    let parameters: Pkcs12PbeParams = parameters.decode_as()?;
    let salt = parameters.salt.as_bytes();
    let rounds = iterations(parameters.iterations)?;
    let derive = |kind, len| {
        derive_key::<Sha1>(
            &terminated(password),
            salt,
            kind,
            rounds.get().cast_signed(),
            len,
        )
    };
    let (key, iv) = (
        derive(Pkcs12KeyType::EncryptionKey, key_len),
        derive(Pkcs12KeyType::Iv, C::block_size()),
    );
    Ok(cbc::<C>(&key, &iv, ciphertext))
}

fn cbc<C: BlockCipherDecrypt + KeyInit>(
    key: &[u8],
    iv: &[u8],
    ciphertext: &[u8],
) -> Option<Vec<u8>> {
    let decryptor = cbc::Decryptor::inner_iv_slice_init(C::new_from_slice(key).ok()?, iv).ok()?;
    decryptor.decrypt_padded_vec::<Pkcs7>(ciphertext).ok()
}

fn iterations(count: i32) -> Result<NonZeroU32, Malformed> {
    let count = u32::try_from(count).ok().and_then(NonZeroU32::new);
    count
        .filter(|count| count.get() <= ITERATIONS_MAX)
        .ok_or(Malformed)
}

/// A password as the key derivation of PKCS12 takes it.
fn terminated(password: &str) -> Vec<u8> {
    [utf16(password), vec![0, 0]].concat()
}

fn unsupported(oid: &str) -> StoreError {
    other(format_args!(
        "it is protected with the unsupported algorithm {oid}. Write it again with the defaults of OpenSSL 3 or Java 17"
    ))
}
