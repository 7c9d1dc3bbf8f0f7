//! Compresses with zstd and encrypts with age, so that those two programs can read every object.

use std::io::{self, BufRead, Read, Write};
use std::path::{Path, PathBuf};

use age::{DecryptError, Decryptor, Encryptor, IdentityFile, NoCallbacks};
use secrecy::{ExposeSecret as _, SecretString};

use crate::error::BucketError;

/// Higher levels take much longer, and save little on InnoDB pages.
const COMPRESSION_LEVEL: i32 = 1;

/// A file of age identities. The first one encrypts, and any of them decrypts. The file is read for each object, so that
/// a running archiver can read what a Job has written with a new key.
#[derive(Clone, Debug)]
pub struct Key(PathBuf);

impl Key {
    /// The contents of a new key file.
    #[expect(
        deprecated,
        reason = "the `age` of common distributions cannot read post-quantum keys, which also work here"
    )]
    pub fn generate() -> SecretString {
        let identity = age::x25519::Identity::generate();
        format!(
            "# public key: {}\n{}\n",
            identity.to_public(),
            identity.to_string().expose_secret()
        )
        .into()
    }

    /// Checks the file.
    ///
    /// # Errors
    /// If it cannot be read or has no identity.
    pub fn open(file: &Path) -> Result<Self, BucketError> {
        let key = Self(file.to_owned());
        key.seal(io::sink(), |_| Ok(()))?;
        Ok(key)
    }

    pub(crate) fn seal<W: Write>(
        &self,
        output: W,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<W> {
        let recipients = self
            .identities()?
            .to_recipients()
            .map_err(|error| self.invalid(error))?;
        let first = recipients.first().ok_or_else(|| self.invalid("it has no identity"))?;
        let encryptor = Encryptor::with_recipients(std::iter::once(first.as_ref() as _)).map_err(io::Error::other)?;
        let mut encoder = zstd::Encoder::new(encryptor.wrap_output(output)?, COMPRESSION_LEVEL)?;
        write(&mut encoder)?;
        encoder.finish()?.finish()
    }

    pub(crate) fn unseal<R: BufRead>(&self, object: &str, input: R) -> Result<impl Read + use<R>, BucketError> {
        let identities = self
            .identities()?
            .into_identities()
            .map_err(|error| self.invalid(error))?;
        let identities = identities.iter().map(|identity| identity.as_ref() as _);
        match Decryptor::new_buffered(input).and_then(|decryptor| decryptor.decrypt(identities)) {
            Ok(compressed) => Ok(zstd::Decoder::new(compressed)?),
            Err(DecryptError::NoMatchingKeys) => Err(BucketError::WrongKey(object.to_owned())),
            Err(error) => Err(BucketError::Damaged {
                object: object.to_owned(),
                problem: format!("is truncated or altered ({error})"),
            }),
        }
    }

    /// Editors add byte order marks and spaces, which the library rejects.
    fn identities(&self) -> io::Result<IdentityFile<NoCallbacks>> {
        let text = SecretString::from(std::fs::read_to_string(&self.0).map_err(|error| self.invalid(error))?);
        let lines = text
            .expose_secret()
            .trim_start_matches('\u{feff}')
            .lines()
            .map(str::trim);
        let text = SecretString::from(Vec::from_iter(lines).join("\n"));
        IdentityFile::from_buffer(text.expose_secret().as_bytes()).map_err(|error| self.invalid(error))
    }

    fn invalid(&self, problem: impl std::fmt::Display) -> io::Error {
        io::Error::other(format!(
            "cannot use the key file {}: {problem}; it needs a line that begins with AGE-SECRET-KEY-, as `age-keygen` and \
             `bloodraven-backup keygen` print",
            self.0.display()
        ))
    }
}
