//! The RSA exchange with which `caching_sha2_password` sends a password over an unencrypted connection.

use aws_lc_rs::encoding::AsDer as _;
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::rsa::{
    KeySize, OAEP_SHA1_MGF1SHA1, OaepPrivateDecryptingKey, OaepPublicEncryptingKey, PrivateDecryptingKey,
    PublicEncryptingKey,
};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bloodraven_mysql_protocol::login::Nonce;
use rustls::pki_types::SubjectPublicKeyInfoDer;
use rustls::pki_types::pem::PemObject as _;
use zeroize::Zeroizing;

/// Bytes that are overwritten when they are dropped.
pub(crate) type Secret = Zeroizing<Vec<u8>>;

/// The proxy's key, which lasts as long as the process.
pub(crate) struct RsaKey {
    private: OaepPrivateDecryptingKey,
    pub(crate) public_pem: String,
}

impl RsaKey {
    pub(crate) fn generate() -> Result<Self, Unspecified> {
        let private = PrivateDecryptingKey::generate(KeySize::Rsa2048)?;
        let public = private.public_key().as_der()?;
        let lines: String = public
            .as_ref()
            .chunks(48)
            .map(|line| BASE64_STANDARD.encode(line) + "\n")
            .collect();
        Ok(Self {
            private: OaepPrivateDecryptingKey::new(private)?,
            public_pem: format!("-----BEGIN PUBLIC KEY-----\n{lines}-----END PUBLIC KEY-----\n"),
        })
    }

    pub(crate) fn decrypt(&self, ciphertext: &[u8], nonce: &Nonce) -> Option<Secret> {
        let mut buffer = Zeroizing::new(vec![0; self.private.min_output_size()]);
        let masked = self
            .private
            .decrypt(&OAEP_SHA1_MGF1SHA1, ciphertext, &mut buffer, None)
            .ok()?;
        Some(mask(masked, nonce))
    }
}

/// Encrypts for a server. `mysql_common` would panic on an invalid key or an overlong password.
pub(crate) fn encrypt(public_pem: &[u8], plaintext: &[u8], nonce: &Nonce) -> Option<Vec<u8>> {
    let der = SubjectPublicKeyInfoDer::from_pem_slice(public_pem).ok()?;
    let key = OaepPublicEncryptingKey::new(PublicEncryptingKey::from_der(&der).ok()?).ok()?;
    let mut buffer = vec![0; key.ciphertext_size()];
    let ciphertext = key
        .encrypt(&OAEP_SHA1_MGF1SHA1, &mask(plaintext, nonce), &mut buffer, None)
        .ok()?;
    Some(ciphertext.to_vec())
}

fn mask(bytes: &[u8], nonce: &Nonce) -> Secret {
    let mut masked = Zeroizing::new(bytes.to_vec());
    masked
        .iter_mut()
        .zip(nonce.iter().cycle())
        .for_each(|(byte, key)| *byte ^= key);
    masked
}
