//! Where a backup is kept: a directory, or a prefix in an S3 bucket.

#[cfg(feature = "s3")]
mod bucket;
mod directory;
mod files;
mod lock;
mod s3_options;

use std::path::PathBuf;

use bytes::Bytes;

use crate::error::{Error, Result};
use directory::Directory;
use files::check_size;
pub(crate) use lock::WriteLock;
pub use s3_options::S3Options;

/// The files of one backup.
#[derive(Clone, Debug)]
pub struct Store {
    location: String,
    backend: Backend,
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
    /// The location is invalid, or a bucket has no keys.
    pub fn at(location: &str, s3: &S3Options) -> Result<Self> {
        let help = "name a directory, or s3://BUCKET/PREFIX";
        match location.split_once("://") {
            None if location.is_empty() => Err(Error::refused("the location is empty", help)),
            None if location.starts_with("s3:") => Err(Error::refused(
                format!("{location} lacks the two slashes after s3:"),
                help,
            )),
            None => Ok(Self::directory(location)),
            Some(("s3", path)) => Ok(Self {
                backend: Self::bucket(path, s3)?,
                location: location.to_owned(),
            }),
            Some((scheme, _)) => Err(Error::refused(
                format!("a backup cannot be kept at a {scheme}:// address"),
                help,
            )),
        }
    }

    /// The store in this directory. A writer creates it.
    pub fn directory(path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        Self {
            location: path.display().to_string(),
            backend: Backend::Directory(Directory::new(path)),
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
        on_backend!(self.get(name))
    }

    /// Writes a new file durably and in one step.
    pub(crate) async fn create(&self, name: &str, bytes: Bytes) -> Result<()> {
        // A request that was repeated after a lost answer finds its own file.
        if self.put(name, bytes.clone(), false).await? || self.get(name).await? == Some(bytes) {
            return Ok(());
        }
        Err(Error::second_writer(&self.location))
    }

    /// Writes a file durably and in one step, whether or not it exists.
    pub(crate) async fn replace(&self, name: &str, bytes: Bytes) -> Result<()> {
        self.put(name, bytes, true).await.map(drop)
    }

    /// Returns `false` if the file exists and is not to be replaced.
    async fn put(&self, name: &str, bytes: Bytes, replace: bool) -> Result<bool> {
        check_size(name, bytes.len() as u64)?;
        on_backend!(self.put(name, bytes, replace))
    }

    /// Deletes a file, if it exists.
    pub(crate) async fn delete(&self, name: &str) -> Result<()> {
        on_backend!(self.delete(name))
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
                    "{} is no backup, and already contains {name}",
                    self.location
                ),
                "name a new or empty directory",
            ))
        })
    }
}
