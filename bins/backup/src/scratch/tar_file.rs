//! The tar file of a base backup, which has a data directory and its keyring.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Component, Path};
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};

use tar::EntryType;

use super::keyring::{ADVICE, ScratchKeyring};

/// The keyring's name in a backup. No schema's directory has a dot in its name.
const KEYRING_ENTRY: &str = "bloodraven.keyring";
/// The library writes 8 KiB at a time, which costs the kernel more than the decompression costs this process.
const WRITE_BYTES: u64 = 1 << 20;
const QUEUED_PIECES: usize = 4;

/// Bytes to append to a file.
type Piece = (Arc<File>, Vec<u8>);

/// The keyring comes first, so that a restore without one fails before the download.
pub(crate) fn pack(output: impl Write, data: &Path, keyring: Option<&ScratchKeyring>) -> io::Result<()> {
    let mut tar = tar::Builder::new(output);
    if let Some(keyring) = keyring {
        tar.append_path_with_name(keyring.file(), KEYRING_ENTRY)?;
    }
    tar.append_dir_all(".", data)?;
    tar.finish()
}

/// Reverses [`pack`], and returns whether the backup has a keyring.
pub(crate) fn unpack(input: impl Read, data: &Path, keyring: Option<&ScratchKeyring>) -> io::Result<bool> {
    let (sender, receiver) = sync_channel::<Piece>(QUEUED_PIECES);
    // Writing takes as long as decrypting and decompressing the input, so it has its own thread.
    let writer = std::thread::spawn(|| (receiver.into_iter()).try_for_each(|(file, bytes)| (&*file).write_all(&bytes)));
    let read = read_entries(input, data, keyring, &sender);
    drop(sender);
    // A failed write also ends the reading, and is the cause.
    let written = writer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    written.and(read)
}

fn read_entries(
    input: impl Read,
    data: &Path,
    keyring: Option<&ScratchKeyring>,
    writer: &SyncSender<Piece>,
) -> io::Result<bool> {
    let mut has_keyring = false;
    std::fs::create_dir_all(data)?;
    for entry in tar::Archive::new(input).entries()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        let kind = entry.header().entry_type();
        let is_inside = (path.components()).all(|part| matches!(part, Component::CurDir | Component::Normal(_)));
        // A link could lead a later file out of the directory.
        if !is_inside || !matches!(kind, EntryType::Regular | EntryType::Directory | EntryType::GNUSparse) {
            return Err(io::Error::other(format!(
                "its entry {path:?} is not a file of a data directory; check who can write to the bucket"
            )));
        }
        if path == Path::new(KEYRING_ENTRY) {
            let keyring = keyring.ok_or_else(|| io::Error::other(format!("its tables are encrypted; {ADVICE}")))?;
            io::copy(&mut entry, &mut File::create(keyring.file())?)?;
            has_keyring = true;
        } else if kind == EntryType::Regular {
            let sent = send_file(&mut entry, &data.join(&path), writer);
            sent.map_err(|error| io::Error::other(format!("cannot unpack {}: {error}", path.display())))?;
        } else {
            entry.unpack_in(data)?;
        }
    }
    Ok(has_keyring)
}

fn send_file(entry: &mut tar::Entry<'_, impl Read>, path: &Path, writer: &SyncSender<Piece>) -> io::Result<()> {
    let (mode, mut remaining) = (entry.header().mode()? & 0o777, entry.size());
    let file = Arc::new(File::options().write(true).create_new(true).mode(mode).open(path)?);
    while remaining > 0 {
        let length = remaining.min(WRITE_BYTES);
        let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        entry.read_exact(&mut bytes)?;
        writer.send((Arc::clone(&file), bytes)).map_err(io::Error::other)?;
        remaining -= length;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{FileExt as _, MetadataExt as _};

    use super::*;

    /// Files of any length come back unchanged, and so do the holes of page compression.
    #[test]
    fn files_and_holes_survive() {
        let [original, copy] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        std::fs::create_dir(original.path().join("app")).unwrap();
        let lengths = [0, 1, WRITE_BYTES, 2 * WRITE_BYTES + 1];
        let mut names = Vec::from(lengths.map(|length| format!("app/{length}.ibd")));
        for (name, length) in names.iter().zip(lengths) {
            let bytes = Vec::from_iter((0..length).map(|offset| u8::try_from(offset % 251).unwrap()));
            std::fs::write(original.path().join(name), bytes).unwrap();
        }
        let sparse = File::create(original.path().join("sparse.ibd")).unwrap();
        sparse.write_all_at(b"page", 4 * WRITE_BYTES).unwrap();
        names.push("sparse.ibd".to_owned());

        let mut tar = Vec::new();
        pack(&mut tar, original.path(), None).unwrap();
        assert!(!unpack(tar.as_slice(), copy.path(), None).unwrap());
        for name in names {
            let [before, after] = [&original, &copy].map(|directory| std::fs::read(directory.path().join(&name)));
            assert!(before.unwrap() == after.unwrap(), "{name}");
        }
        let blocks = copy.path().join("sparse.ibd").metadata().unwrap().blocks();
        assert!(blocks <= sparse.metadata().unwrap().blocks());
    }

    /// An entry that is cut short, a link, or a path that leaves the directory fails by name.
    #[test]
    fn only_whole_files_inside_the_directory_are_accepted() {
        for (name, kind, size) in [
            ("short", EntryType::Regular, 1 << 16),
            ("../outside", EntryType::Regular, 0),
            ("link", EntryType::Symlink, 0),
        ] {
            let mut header = tar::Header::new_gnu();
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_entry_type(kind);
            header.set_mode(0o640);
            header.set_size(size);
            header.set_cksum();
            let work = tempfile::tempdir().unwrap();
            let error = unpack(header.as_bytes().as_slice(), &work.path().join("data"), None).unwrap_err();
            assert!(error.to_string().contains(name), "{error}");
            assert!(!work.path().join("outside").exists());
        }
    }
}
