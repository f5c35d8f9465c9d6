//! Reads and writes the files of a benchmark.

use std::fs::{self, File};
use std::path::Path;

use quorate_bench::{Latency, Report, Run};

use crate::failure::Failure;
use crate::input::file;

/// Enough for the report of a run of several days.
const REPORT_BYTES_MAX: u64 = 64 << 20;

/// Reads an older report for `--compare`.
pub(super) fn load(path: &Path) -> Result<Report, Failure> {
    let text = file::read_text(path, REPORT_BYTES_MAX)?;
    serde_json::from_str(&text).map_err(|error| {
        // The parser's message may quote the file.
        let message = format!(
            "{} is not a report of `quorate bench`: line {}, column {}",
            path.display(),
            error.line(),
            error.column()
        );
        Failure::usage(message).with_help("name a file that `quorate bench` has written")
    })
}

/// Fails if the file cannot be written, so that no run is made in vain. Leaves the file as it is,
/// because the run may fail.
pub(super) fn check_writable(path: &Path) -> Result<(), Failure> {
    let checked = match fs::metadata(path) {
        // Closing a named pipe would end the input of its reader.
        Ok(found) if !found.is_file() && !found.is_dir() => Ok(()),
        Ok(_) => File::options().append(true).open(path).map(drop),
        // A link to a file that does not exist yet.
        Err(_) if path.is_symlink() => Ok(()),
        Err(_) => File::create_new(path).and_then(|_| fs::remove_file(path)),
    };
    checked.map_err(|error| Failure::file("write", path, &error))
}

pub(super) fn save_report(path: &Path, run: &Run) -> Result<(), Failure> {
    let text = serde_json::to_vec(&run.document())
        .map_err(|error| Failure::file("write", path, &error.into()))?;
    save(path, &text)
}

/// Writes the interval log, and the percentile files next to it.
pub(super) fn save_latencies(path: &Path, run: &Run) -> Result<(), Failure> {
    save(path, &run.interval_log()?)?;
    let results = &run.report.results;
    let kinds = [
        ("ack.hgrm", &results.ack_latency_us),
        ("e2e.hgrm", &results.e2e_latency_us),
    ];
    for (extension, latency) in kinds {
        if let Some(text) = latency.as_ref().map(Latency::percentiles).transpose()? {
            save(&path.with_extension(extension), text.as_bytes())?;
        }
    }
    Ok(())
}

pub(super) fn save(path: &Path, content: &[u8]) -> Result<(), Failure> {
    fs::write(path, content).map_err(|error| Failure::file("write", path, &error))
}
