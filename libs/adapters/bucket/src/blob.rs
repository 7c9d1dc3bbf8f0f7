//! Transfers streams of any length in parts, with bounded memory.
//!
//! Each part is an object of its own. Unlike a multipart upload, that has no size limit and leaves nothing invisible
//! behind when the process is killed.

use std::io::{self, BufRead, BufReader, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use bloodraven_archive::Blob;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use object_store::PutMode;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tokio_util::io::{StreamReader, SyncIoBridge};

use crate::error::BucketError;
use crate::objects::Bucket;

const PART_BYTES: usize = 8 << 20;
const CONCURRENT_PARTS: usize = 4;
const READ_BUFFER_BYTES: usize = 128 << 10;
/// The bucket may be unreachable.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);

impl Bucket {
    /// `write` runs on a thread of its own.
    pub(crate) async fn upload(
        &self,
        name: String,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
    ) -> Result<Blob, BucketError> {
        let (key, (sender, mut receiver)) = (self.key.clone(), mpsc::channel(1));
        let writer = spawn_blocking(move || {
            key.seal(
                PartWriter {
                    sender,
                    part: Vec::new(),
                },
                write,
            )?
            .send()
        });
        // After an error the parts in flight are awaited, so that none is stored after its deletion.
        let has_failed = &AtomicBool::new(false);
        let uploads = stream::poll_fn(move |context| receiver.poll_recv(context))
            .take_while(|_| std::future::ready(!has_failed.load(Ordering::Relaxed)))
            .enumerate()
            .map(|(index, part)| {
                let (object, described) = (part_name(&name, index), (checksum(&part), part.len() as u64));
                async move {
                    let stored = self.put(&object, part, PutMode::Overwrite).await;
                    has_failed.fetch_or(stored.is_err(), Ordering::Relaxed);
                    stored.map(|()| described)
                }
            });
        let results: Vec<_> = uploads.buffered(CONCURRENT_PARTS).collect().await;
        let begun = (0..results.len()).map(|index| part_name(&name, index));
        let written = writer.await.map_err(io::Error::other).flatten();
        let stored: Result<(Vec<String>, Vec<u64>), _> = results.into_iter().collect();
        if stored.is_err() || written.is_err() {
            // In a full bucket, the parts would take the space that the archiver needs. Retention deletes what is left.
            drop(timeout(CLEANUP_TIMEOUT, self.delete_objects(&name, begun.collect())).await);
        }
        let (parts, sizes) = stored?;
        written?;
        Ok(Blob {
            name,
            parts,
            stored_bytes: sizes.iter().sum(),
        })
    }

    /// Passes a blob's contents to `read`, which runs on a thread of its own and sees only parts with the right checksum.
    ///
    /// # Errors
    /// If a part is missing or damaged, or `read` fails.
    pub async fn download<T: Send + 'static>(
        &self,
        blob: &Blob,
        read: impl FnOnce(&mut dyn BufRead) -> io::Result<T> + Send + 'static,
    ) -> Result<T, BucketError> {
        let (key, url, (sender, mut receiver)) = (self.key.clone(), self.url_of(&blob.name), mpsc::channel::<Bytes>(1));
        let sealed = stream::poll_fn(move |context| receiver.poll_recv(context)).map(io::Result::Ok);
        let sealed = SyncIoBridge::new(StreamReader::new(sealed));
        let reader = spawn_blocking(move || {
            let mut contents = BufReader::with_capacity(READ_BUFFER_BYTES, key.unseal(&url, sealed)?);
            let result = read(&mut contents)?;
            // Only the end of the stream proves that it is complete.
            io::copy(&mut contents, &mut io::sink())?;
            Ok(result)
        });
        let feed = async move {
            let parts = stream::iter(blob.parts.clone()).enumerate();
            let parts = parts.map(|(index, expected)| self.download_part(part_name(&blob.name, index), expected));
            let mut parts = parts.buffered(CONCURRENT_PARTS);
            while let Some(part) = parts.try_next().await?
                && sender.send(part).await.is_ok()
            {}
            Ok::<(), BucketError>(())
        };
        // The reader must have stopped before the caller removes its files.
        let (fed, result) = (feed.await, reader.await.map_err(io::Error::other)?);
        fed.and(result)
    }

    async fn download_part(&self, name: String, expected: String) -> Result<Bytes, BucketError> {
        let part = self
            .get(&name)
            .await?
            .ok_or_else(|| self.damaged(&name, "is missing"))?;
        if checksum(&part) != expected {
            return Err(self.damaged(&name, "is truncated or altered (its checksum differs)"));
        }
        Ok(part)
    }
}

/// The names sort in the order of the parts.
fn part_name(blob: &str, index: usize) -> String {
    format!("{blob}.{index:08}")
}

fn checksum(part: &[u8]) -> String {
    digest(&SHA256, part)
        .as_ref()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

struct PartWriter {
    sender: mpsc::Sender<Bytes>,
    part: Vec<u8>,
}

impl PartWriter {
    fn send(&mut self) -> io::Result<()> {
        let part = std::mem::take(&mut self.part).into();
        self.sender
            .blocking_send(part)
            .map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

impl Write for PartWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.part.len() == PART_BYTES {
            self.send()?;
            self.part.reserve_exact(PART_BYTES);
        }
        self.part
            .write(bytes.get(..PART_BYTES - self.part.len()).unwrap_or(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
