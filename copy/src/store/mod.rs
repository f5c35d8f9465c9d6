//! Where a backup is kept: a directory, or a prefix in an S3 bucket.

#[cfg(feature = "s3")]
mod bucket;
mod cipher;
#[cfg(feature = "s3")]
mod credentials;
mod directory;
mod files;
#[cfg_attr(not(feature = "age"), path = "keys_disabled.rs")]
mod keys;
mod lease;
mod location;
mod lock;
mod ownership;
#[cfg(feature = "s3")]
mod profile;
mod s3_options;
#[cfg(feature = "s3")]
mod upload;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::internal::shell_word;

use crate::error::{Error, Result};
pub(crate) use cipher::{Cipher, Protection};
use directory::Directory;
pub(crate) use files::{FILE_BYTES_MAX, HEAD};
use files::{Stored, check_size};
pub use keys::{AgeIdentity, AgeRecipient};
use lease::Lease;
use location::Location;
pub(crate) use lock::WriteLock;
pub use s3_options::{S3Credentials, S3Options};

/// How often a file is sent while the store answers with a conflict although the file is absent.
const CONFLICTS_MAX: u32 = 5;
const CONFLICT_PAUSE: Duration = Duration::from_millis(50);

/// The files of one backup.
#[derive(Clone, Debug)]
pub struct Store {
    location: String,
    /// The options with which a command reaches the location, each after a space.
    options: String,
    backend: Backend,
    cipher: Cipher,
    /// The lease of the writer that uses this store.
    lease: Option<Arc<Lease>>,
}

#[derive(Clone, Debug)]
enum Backend {
    Directory(Directory),
    #[cfg(feature = "s3")]
    Bucket(bucket::Bucket),
}

/// Calls the same method of either backend.
macro_rules! on_backend {
    ($store:ident.$method:ident($($argument:expr),*)) => {
        match &$store.backend {
            Backend::Directory(directory) => directory.$method($($argument),*).await,
            #[cfg(feature = "s3")]
            Backend::Bucket(bucket) => bucket.$method($($argument),*).await,
        }
    };
}

impl Store {
    /// The store at `location`: a path, or `s3://BUCKET/PREFIX`. Nothing is read yet.
    ///
    /// # Errors
    /// The location is invalid or looks like a path on another machine, or a bucket has no keys.
    pub fn at(location: &str, s3: &S3Options) -> Result<Self> {
        match Location::of(location)? {
            Location::Directory => Ok(Self::directory(location)),
            Location::Bucket(path) => Ok(Self::new(location.to_owned(), Self::bucket(path, s3)?)),
        }
    }

    /// The store in this directory. A writer creates it.
    pub fn directory(path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        Self::new(
            path.display().to_string(),
            Backend::Directory(Directory::new(path)),
        )
    }

    fn new(location: String, backend: Backend) -> Self {
        Self {
            location,
            options: String::new(),
            backend,
            cipher: Cipher::default(),
            lease: None,
        }
    }

    /// The same store, whose new files only these recipients can decrypt.
    ///
    /// # Errors
    /// There are no recipients or too many, or only some of them are post-quantum.
    pub fn with_recipients(mut self, recipients: Vec<AgeRecipient>) -> Result<Self> {
        self.cipher.encrypt_for(recipients)?;
        Ok(self)
    }

    /// The same store, whose encrypted files are read with these keys.
    #[must_use]
    pub fn with_identities(mut self, identities: Vec<AgeIdentity>) -> Self {
        self.cipher.decrypt_with(identities);
        self
    }

    /// The same store, for work that needs neither records nor rules, and therefore no private key.
    /// The points of an encrypted backup then lack their rules and the settings of their groups.
    #[must_use]
    pub fn without_decryption(mut self) -> Self {
        self.cipher.skips = true;
        self
    }

    pub(crate) const fn cipher(&self) -> &Cipher {
        &self.cipher
    }

    pub(crate) const fn cipher_mut(&mut self) -> &mut Cipher {
        &mut self.cipher
    }

    /// The same store, with one more option that the commands in its messages have.
    #[must_use]
    pub fn with_option(mut self, name: &str, value: Option<&str>) -> Self {
        let value = value.map(|value| format!(" {}", shell_word(value)));
        self.options = format!("{} {name}{}", self.options, value.unwrap_or_default());
        self
    }

    /// The location and its options, as the arguments of a command.
    #[must_use]
    pub fn arguments(&self) -> String {
        shell_word(&self.location) + &self.options
    }

    /// Whether a writer's directory was moved away, or replaced by another one.
    pub(crate) async fn has_moved(&self) -> Result<bool> {
        match &self.backend {
            Backend::Directory(directory) => directory.has_moved().await,
            #[cfg(feature = "s3")]
            Backend::Bucket(_) => Ok(false),
        }
    }

    /// The absolute path, if the store is a directory.
    #[must_use]
    pub fn local_path(&self) -> Option<PathBuf> {
        match &self.backend {
            Backend::Directory(directory) => directory.absolute(),
            #[cfg(feature = "s3")]
            Backend::Bucket(_) => None,
        }
    }

    #[cfg(feature = "s3")]
    fn bucket(path: &str, options: &S3Options) -> Result<Backend> {
        bucket::Bucket::new(path, options).map(Backend::Bucket)
    }

    #[cfg(not(feature = "s3"))]
    fn bucket(_: &str, _: &S3Options) -> Result<Backend> {
        Err(Error::refused(
            "this build of quorate has no support for S3",
            "use a package, or build with the feature `s3`",
        ))
    }

    /// The path or URL, for messages.
    #[must_use]
    pub fn location(&self) -> &str {
        &self.location
    }

    /// The content of a file; `None` if it does not exist.
    pub(crate) async fn get(&self, name: &str) -> Result<Option<Bytes>> {
        Ok(self.read(name).await?.map(|stored| stored.bytes))
    }

    async fn read(&self, name: &str) -> Result<Option<Stored>> {
        on_backend!(self.read(name))
    }

    /// Writes a new file durably and in one step.
    pub(crate) async fn create(&self, name: &str, bytes: Bytes) -> Result<()> {
        self.check_lease().await?;
        if self.swap(name, None, bytes).await? {
            Ok(())
        } else {
            Err(self.conflict(name).await)
        }
    }

    /// Writes what `change` makes of the content of a file, durably and in one step. A change that
    /// another process makes meanwhile is not lost.
    pub(crate) async fn update(
        &self,
        name: &str,
        change: impl Fn(Option<&[u8]>) -> Result<Bytes>,
    ) -> Result<()> {
        for _ in 0..CONFLICTS_MAX {
            // In this order, `seen` is no state that a successor has written, wherever this process
            // freezes.
            let seen = self.read(name).await?;
            if let Some(lease) = &self.lease {
                lease.confirm(self).await?;
            }
            let bytes = change(seen.as_ref().map(|seen| &*seen.bytes))?;
            if self.swap(name, seen.as_ref(), bytes).await? {
                return Ok(());
            }
        }
        let cause = format!("another process has changed it {CONFLICTS_MAX} times meanwhile");
        Err(Error::store(
            format!("write {name} in {}", self.location),
            cause,
        ))
    }

    /// Writes a file if it is still as it was `seen`, and returns whether it has the new content.
    async fn swap(&self, name: &str, seen: Option<&Stored>, bytes: Bytes) -> Result<bool> {
        check_size(name, bytes.len() as u64)?;
        for attempt in 1..=CONFLICTS_MAX {
            let written = match (&self.backend, seen) {
                #[cfg(feature = "s3")]
                (
                    Backend::Bucket(bucket),
                    Some(Stored {
                        version: Some(version),
                        ..
                    }),
                ) => bucket.update(name, version, bytes.clone()).await?,
                (Backend::Directory(directory), Some(seen)) => {
                    directory
                        .update(name, seen.bytes.clone(), bytes.clone())
                        .await?
                }
                _ => self.put(name, bytes.clone(), seen.is_some()).await?,
            };
            if written {
                return Ok(true);
            }
            match self.get(name).await? {
                // S3 answers 409 while another request for the same name is under way.
                None if seen.is_none() => tokio::time::sleep(CONFLICT_PAUSE * attempt).await,
                // A request that was repeated after a lost answer finds its own content.
                found => return Ok(found == Some(bytes)),
            }
        }
        let cause = format!("the store has answered {CONFLICTS_MAX} times with a conflict");
        Err(Error::store(
            format!("write {name} in {}", self.location),
            cause,
        ))
    }

    async fn check_lease(&self) -> Result<()> {
        match &self.lease {
            Some(lease) => lease.check(self).await,
            None => Ok(()),
        }
    }

    /// The error for a file that another request has written. While this writer holds the lease,
    /// that was a late one of an earlier round or writer, and the next round can continue after it.
    async fn conflict(&self, name: &str) -> Error {
        let Some(lease) = &self.lease else {
            return Error::second_writer(&self.location);
        };
        lease.confirm(self).await.err().unwrap_or_else(|| {
            let action = format!("write {name} in {}", self.location);
            Error::store(action, "a late request has written it meanwhile")
        })
    }

    /// Returns `false` if the file exists and is not to be replaced.
    async fn put(&self, name: &str, bytes: Bytes, replace: bool) -> Result<bool> {
        check_size(name, bytes.len() as u64)?;
        on_backend!(self.put(name, bytes, replace))
    }

    /// Deletes a file, if it exists. Only `backup::deletion` calls this.
    pub(crate) async fn delete(&self, name: &str) -> Result<()> {
        self.check_lease().await?;
        on_backend!(self.delete(name))
    }

    /// The names of the directories in a directory, in any order and perhaps repeated.
    pub(crate) async fn subdirectories(&self, directory: &str) -> Result<Vec<String>> {
        on_backend!(self.subdirectories(directory))
    }

    /// The names and sizes of the temporary files that killed processes have left in a directory.
    pub(crate) async fn abandoned_files(&self, directory: &str) -> Result<Vec<(String, u64)>> {
        match &self.backend {
            Backend::Directory(own) => own.abandoned_files(directory).await,
            #[cfg(feature = "s3")]
            Backend::Bucket(_) => Ok(Vec::new()),
        }
    }

    /// The lowest and the highest number among the files of a directory.
    pub(crate) async fn numbers(&self, directory: &str) -> Result<Option<(u64, u64)>> {
        let numbers = self.list(directory).await?;
        Ok((numbers.iter().copied().min()).zip(numbers.iter().copied().max()))
    }

    /// The numbers of the files of a directory, in any order.
    pub(crate) async fn list(&self, directory: &str) -> Result<Vec<u64>> {
        on_backend!(self.list(directory))
    }

    /// The names and sizes of the next files of a directory after the name `after`, ordered by
    /// name, and whether there may be more.
    pub(crate) async fn list_after(
        &self,
        directory: &str,
        after: &str,
    ) -> Result<(Vec<(String, u64)>, bool)> {
        on_backend!(self.list_after(directory, after))
    }

    /// Refuses a directory that is used for something else.
    pub(crate) async fn check_unused(&self) -> Result<()> {
        let found = match &self.backend {
            Backend::Directory(directory) => directory.foreign_entry().await?,
            #[cfg(feature = "s3")]
            Backend::Bucket(_) => None,
        };
        found.map_or(Ok(()), |name| {
            Err(Error::refused(
                format!(
                    "{} is no backup, and already contains {}",
                    self.location,
                    shell_word(name)
                ),
                "name a new or empty directory",
            ))
        })
    }
}
