//! Deletes the stored files of one series that no reader needs: expired ones, and the sources of
//! merged ones.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::backup::deletion::{Unneeded, delete};
use crate::backup::fetch::read_piece;
use crate::backup::layout::{Piece, Series, SingleFiles, merged_files};
use crate::backup::merge::span;
use crate::error::{Error, Result};
use crate::format::merged::{self, Entry};
use crate::store::Store;
use crate::task::blocking;

/// How many names wait for their deletion.
const WAITING_MAX: usize = 1024;

/// The deletions in one series.
pub(super) struct Sweep<'a> {
    store: &'a Store,
    series: Series,
    /// The first number that a remaining point names.
    first: u64,
    dry_run: bool,
    waiting: Vec<Unneeded>,
    /// Whether each merged file that was read is intact, by its rank.
    intact: BTreeMap<(u64, u64), bool>,
    /// The merged file that has both expired and needed entries.
    straddling: Option<Piece>,
    pub(super) files: u64,
    pub(super) bytes: u64,
}

impl<'a> Sweep<'a> {
    /// Deletes whole files, or with `dry_run` counts them. It writes nothing, so it works in a full
    /// store.
    pub(super) async fn run(
        store: &'a Store,
        series: Series,
        first: u64,
        dry_run: bool,
    ) -> Result<Self> {
        let mut sweep = Self {
            store,
            series,
            first,
            dry_run,
            waiting: Vec::new(),
            intact: BTreeMap::new(),
            straddling: None,
            files: 0,
            bytes: 0,
        };
        let mut merged = merged_files(store, series, 0).await?;
        merged.sort_by_key(|piece| (piece.numbers.start.max(first), Reverse(piece.rank())));
        let mut kept: Vec<Piece> = Vec::new();
        for piece in merged {
            let better = kept.last().filter(|last| last.rank() > piece.rank());
            if better.is_some() || piece.numbers.end <= first {
                sweep.remove(&piece, better).await?;
            } else {
                kept.push(piece);
            }
        }
        let (mut singles, mut number) = (SingleFiles::new(store, series), 0);
        while let Some(piece) = singles.first_from(number).await? {
            number = piece.numbers.end;
            let better = kept.get(kept.partition_point(|merged| merged.numbers.end < number));
            let better = better.filter(|merged| merged.numbers.start < number);
            if better.is_some() || number <= first {
                sweep.remove(&piece, better).await?;
            }
        }
        delete(store, std::mem::take(&mut sweep.waiting)).await?;
        sweep.intact.clear();
        sweep.straddling = kept
            .into_iter()
            .next()
            .filter(|piece| piece.numbers.start < first);
        Ok(sweep)
    }

    /// Replaces the merged file that begins with expired entries by one without them.
    pub(super) async fn trim(self) -> Result<()> {
        let Some(mut piece) = self.straddling.clone().filter(|_| !self.dry_run) else {
            return Ok(());
        };
        piece.used.start = self.first;
        let entries = self.intact_entries(&piece).await?;
        let Some(entries) = entries.filter(|entries| span(entries) != piece.numbers) else {
            return Ok(());
        };
        let numbers = span(&entries);
        let name = self.series.merged_name(&numbers);
        self.store.create(&name, merged::encode(&entries)).await?;
        let replaced = Unneeded::of(self.series, &piece, self.first, Some(&numbers));
        delete(self.store, replaced.into_iter().collect()).await
    }

    /// Deletes `piece` if it has expired, or if `better` is intact.
    async fn remove(&mut self, piece: &Piece, better: Option<&Piece>) -> Result<()> {
        if let Some(better) = better.filter(|_| piece.numbers.end > self.first) {
            let is_intact = match self.intact.get(&better.rank()) {
                Some(known) => *known,
                None => self.intact_entries(better).await?.is_some(),
            };
            self.intact.insert(better.rank(), is_intact);
            if !is_intact {
                return Ok(());
            }
        }
        let copy = better.map(|better| &better.numbers);
        let Some(file) = Unneeded::of(self.series, piece, self.first, copy) else {
            return Ok(());
        };
        self.files += 1;
        self.bytes += file.bytes;
        if !self.dry_run {
            self.waiting.push(file);
        }
        if self.waiting.len() == WAITING_MAX {
            delete(self.store, std::mem::take(&mut self.waiting)).await?;
        }
        Ok(())
    }

    async fn intact_entries(&self, piece: &Piece) -> Result<Option<Vec<Entry>>> {
        let Some(entries) = read_piece(self.store, self.series, piece).await? else {
            return Ok(None);
        };
        let (series, cipher) = (self.series, self.store.cipher().clone());
        let checked = blocking(move || {
            let entries = entries.into_iter();
            entries
                .map(|entry| Ok((entry.numbers.clone(), entry.into_checked(series, &cipher)?)))
                .collect()
        });
        match checked.await {
            Err(damage @ Error::Damaged { .. }) => {
                tracing::warn!("{damage}; the files that it would replace stay");
                Ok(None)
            }
            other => other.map(Some),
        }
    }
}
