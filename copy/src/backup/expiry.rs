//! Deletes old points, and the data files that no other point needs.

use crate::backup::reader::read_file;
use crate::backup::writer::{BackupWriter, write_head};
use crate::error::{Error, Result};
use crate::format::{data_name, point_name, topic_directory};
use crate::point::{Point, TopicPoint};

impl BackupWriter {
    /// Deletes the points that are not needed to restore the state at `since_us` or later: all
    /// before the newest one that had finished by then. Returns their number.
    ///
    /// # Errors
    /// The store cannot be written, or one of the oldest points is damaged.
    pub async fn expire(&mut self, since_us: u64) -> Result<u64> {
        let mut expired = 0;
        while self.oldest_stored < self.backup.head.newest_point {
            let next = self.backup.point(self.oldest_stored + 1).await?;
            if next.number > self.backup.head.oldest_point {
                if next.finished_us > since_us {
                    break;
                }
                // Readers ignore the point before its files go, so a killed writer damages nothing.
                self.backup.head.oldest_point = next.number;
                write_head(&self.backup).await?;
            }
            for topic in &self.backup.point(self.oldest_stored).await?.topics {
                self.delete_files(topic, &next).await?;
            }
            let name = point_name(self.oldest_stored);
            self.backup.store.delete(&name).await?;
            self.oldest_stored += 1;
            expired += 1;
        }
        Ok(expired)
    }

    /// Deletes the files of `topic` that neither `next` nor a later point needs.
    async fn delete_files(&self, topic: &TopicPoint, next: &Point) -> Result<()> {
        let store = &self.backup.store;
        if let Some(later) = next.topic(topic.id) {
            for number in topic.files.first..later.files.first {
                store.delete(&data_name(topic.id, number)).await?;
            }
            return Ok(());
        }
        let Some((lowest, highest)) = store.numbers(&topic_directory(topic.id)).await? else {
            return Ok(());
        };
        for number in lowest..=highest {
            // A topic that was left out for some points begins a new chain when it returns.
            if number >= topic.files.next {
                match read_file(store, topic.id, number).await {
                    Ok(Some(file)) if file.header.point <= next.number => {}
                    Ok(_) | Err(Error::Damaged { .. }) => break,
                    Err(error) => return Err(error),
                }
            }
            store.delete(&data_name(topic.id, number)).await?;
        }
        Ok(())
    }
}
