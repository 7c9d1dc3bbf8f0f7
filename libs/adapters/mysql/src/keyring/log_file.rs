//! Files in the format of MySQL's encrypted binary logs.
//!
//! A header of 512 bytes has the name of a master key, and the file's password under AES-256-CBC. The SHA-512 of the password gives the
//! key and the nonce for the content, which is under AES-256-CTR, and so can be read from any position or truncated.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use aws_lc_rs::cipher::{
    AES_256, DecryptingKey, DecryptionContext, EncryptingKey, EncryptionContext, UnboundCipherKey,
};
use aws_lc_rs::digest::{SHA512, digest};
use aws_lc_rs::error::Unspecified;

use super::{KEYRING_FILE, Keyring, MasterKey, random};

const MAGIC: &[u8] = b"\xfdbin";
const VERSION: u8 = 1;
/// The tags of the header's fields.
const KEY_NAME: u8 = 1;
const PASSWORD: u8 = 2;
const IV: u8 = 3;
pub(super) const HEADER_BYTES: u64 = 512;
const BLOCK_BYTES: u64 = 16;
/// Bounds the copy that each read and write makes.
const MAX_CHUNK_BYTES: usize = 64 << 10;

/// The plain content of a file that may be encrypted. No position may be written twice.
pub struct LogFile {
    file: File,
    cipher: Option<Box<Cipher>>,
    position: u64,
}

struct Cipher {
    key: EncryptingKey,
    nonce: u64,
}

pub(super) struct Header<'a> {
    pub(super) key_name: &'a str,
    password: [u8; 32],
    iv: [u8; 16],
}

impl<'a> Header<'a> {
    pub(super) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (length, rest) = bytes
            .strip_prefix(MAGIC)?
            .strip_prefix(&[VERSION, KEY_NAME])?
            .split_first()?;
        let (name, rest) = rest.split_at_checked((*length).into())?;
        let (password, rest) = rest.strip_prefix(&[PASSWORD])?.split_first_chunk()?;
        Some(Self {
            key_name: str::from_utf8(name).ok()?,
            password: *password,
            iv: *rest.strip_prefix(&[IV])?.first_chunk()?,
        })
    }
}

impl Cipher {
    fn new(master: &MasterKey, mut header: Header<'_>) -> Result<Box<Self>, Unspecified> {
        let wrapping = DecryptingKey::cbc(UnboundCipherKey::new(&AES_256, &master.value)?)?;
        let hash = digest(
            &SHA512,
            wrapping.decrypt(&mut header.password, DecryptionContext::Iv128(header.iv.into()))?,
        );
        let (key, rest) = hash.as_ref().split_at(32);
        Ok(Box::new(Self {
            key: EncryptingKey::ctr(UnboundCipherKey::new(&AES_256, key)?)?,
            nonce: u64::from_be_bytes(*rest.first_chunk().ok_or(Unspecified)?),
        }))
    }

    /// Encrypts or decrypts the bytes at this position.
    fn apply(&self, position: u64, bytes: &[u8]) -> io::Result<Vec<u8>> {
        let skipped = (position % BLOCK_BYTES) as usize;
        let mut blocks = [&vec![0; skipped], bytes].concat();
        let counter = u128::from(self.nonce) << 64 | u128::from(position / BLOCK_BYTES);
        let context = EncryptionContext::Iv128(counter.to_be_bytes().into());
        self.key.less_safe_encrypt(&mut blocks, context).map_err(invalid_key)?;
        blocks.drain(..skipped);
        Ok(blocks)
    }
}

impl LogFile {
    /// Opens a file for reading. The keyring is read only if the file is encrypted.
    ///
    /// # Errors
    /// If the file or its key cannot be read. A wrong key shows only in the content.
    pub fn open(path: &Path, keyring: Option<&Path>) -> io::Result<Self> {
        let (file, mut start) = (File::open(path)?, Vec::new());
        (&file).take(HEADER_BYTES).read_to_end(&mut start)?;
        let cipher = if start.starts_with(MAGIC) {
            let keyring = keyring.ok_or_else(|| io::Error::other("the log is encrypted; set sidecar.keyring-file"))?;
            let header =
                Header::parse(&start).ok_or_else(|| io::Error::other("the encrypted log has no valid header"))?;
            Some(Cipher::new(&Keyring::read(keyring)?.get(header.key_name)?, header).map_err(invalid_key)?)
        } else {
            None
        };
        Ok(Self {
            file,
            cipher,
            position: 0,
        })
    }

    /// Opens a saved tail, with the [`KEYRING_FILE`] beside it.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_tail(path: &Path) -> io::Result<Self> {
        Self::open(path, Some(&path.with_file_name(KEYRING_FILE)))
    }

    /// Begins to write an empty file, which is encrypted if there is a key.
    ///
    /// # Errors
    /// If the header cannot be written.
    pub fn create(mut file: File, key: Option<&MasterKey>) -> io::Result<Self> {
        let mut cipher = None;
        if let Some(key) = key {
            // Random bytes decrypt to a random password.
            let header = Header {
                key_name: &key.name,
                password: random()?,
                iv: random()?,
            };
            let start = [
                VERSION,
                KEY_NAME,
                u8::try_from(key.name.len()).map_err(io::Error::other)?,
            ];
            let mut bytes = [
                MAGIC,
                &start,
                key.name.as_bytes(),
                &[PASSWORD],
                &header.password,
                &[IV],
                &header.iv,
            ]
            .concat();
            bytes.resize(HEADER_BYTES as usize, 0);
            file.write_all(&bytes)?;
            cipher = Some(Cipher::new(key, header).map_err(invalid_key)?);
        }
        Ok(Self {
            file,
            cipher,
            position: 0,
        })
    }

    /// Encrypts an empty file with a key that only the returned value has.
    ///
    /// # Errors
    /// As [`Self::create`].
    pub fn temporary(file: File) -> io::Result<Self> {
        Self::create(file, Some(&MasterKey::generate("temporary")?))
    }

    /// Where the content begins in the file.
    pub const fn offset(&self) -> u64 {
        if self.cipher.is_some() { HEADER_BYTES } else { 0 }
    }

    /// The size of the content.
    ///
    /// # Errors
    /// If the file system fails.
    pub fn size(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len().saturating_sub(self.offset()))
    }
}

impl Read for LogFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let (chunk, _) = buffer.split_at_mut(buffer.len().min(MAX_CHUNK_BYTES));
        let length = self.file.read_at(chunk, self.offset() + self.position)?;
        if let Some(cipher) = &self.cipher {
            let (read, _) = chunk.split_at_mut(length);
            read.copy_from_slice(&cipher.apply(self.position, read)?);
        }
        self.position += length as u64;
        Ok(length)
    }
}

impl Write for LogFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = bytes.get(..MAX_CHUNK_BYTES).unwrap_or(bytes);
        let encrypted = self
            .cipher
            .as_ref()
            .map(|cipher| cipher.apply(self.position, chunk))
            .transpose()?;
        let length = self
            .file
            .write_at(encrypted.as_deref().unwrap_or(chunk), self.offset() + self.position)?;
        self.position += length as u64;
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for LogFile {
    fn seek(&mut self, target: SeekFrom) -> io::Result<u64> {
        let position = match target {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::Current(distance) => self.position.checked_add_signed(distance),
            SeekFrom::End(distance) => self.size()?.checked_add_signed(distance),
        };
        self.position = position.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}

fn invalid_key(_: Unspecified) -> io::Error {
    io::Error::other("the key is not valid for AES-256")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Content that is written in pieces is stored encrypted, and can be read from any position, but only with its keyring.
    #[test]
    fn content_is_read_from_any_position() {
        let dir = tempfile::tempdir().unwrap();
        let (path, key) = (dir.path().join("log"), MasterKey::generate("first").unwrap());
        let content = b"a plain row".repeat(20_000);
        let mut file = LogFile::create(File::create(&path).unwrap(), Some(&key)).unwrap();
        for piece in [&content[..7], &content[7..33], &content[33..]] {
            file.write_all(piece).unwrap();
        }
        assert_eq!(memchr::memmem::find(&std::fs::read(&path).unwrap(), b"plain row"), None);

        let mut keyring = Keyring::default();
        keyring.write(&dir.path().join(KEYRING_FILE), 0o400).unwrap();
        assert!(LogFile::open_tail(&path).is_err_and(|error| error.to_string().contains("lacks the key \"first\"")));
        keyring.insert(key);
        keyring.write(&dir.path().join(KEYRING_FILE), 0o400).unwrap();
        let mut file = LogFile::open_tail(&path).unwrap();
        for position in [0, 1, 16, 65_537, content.len()] {
            let mut read = Vec::new();
            file.seek(SeekFrom::Start(position as u64)).unwrap();
            file.read_to_end(&mut read).unwrap();
            assert!(read == content[position..], "{position}");
        }
    }
}
