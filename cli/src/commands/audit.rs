//! `quorate audit FILE..`: verifies that no line of an audit log is missing or was modified.

use std::fs::File;
use std::io;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use flate2::bufread::MultiGzDecoder;
use serde::Serialize;

use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::output::encoding::counted;
use crate::server::audit_log::{ChainCheck, line_number};

/// The first bytes of a gzip file.
const GZIP: [u8; 2] = [0x1f, 0x8b];
/// Far more than a broker writes in one line.
const LINE_BYTES_MAX: u64 = 1 << 20;
/// How many truncated lines may precede the first complete one, by which files are sorted.
const FIRST_LINES_MAX: usize = 16;

/// Arguments of `audit`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Files of one broker in any order, plain or compressed with gzip, such as
    /// /var/log/quorate/audit.log*
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
}

#[derive(Serialize)]
struct Checked {
    ok: bool,
    lines: u64,
    problem: Option<String>,
    cut_off: u64,
    lost: u64,
}

/// One file of a log. It is opened only once, because it may be a pipe.
struct LogFile<'a> {
    path: &'a Path,
    reader: Box<dyn BufRead>,
    /// The lines that were read to find `first_number`.
    first_lines: Vec<Vec<u8>>,
    first_number: Option<u64>,
}

impl<'a> LogFile<'a> {
    fn open(path: &'a Path) -> io::Result<Self> {
        let mut plain = BufReader::new(File::open(path)?);
        let mut reader: Box<dyn BufRead> = if plain.fill_buf()?.starts_with(&GZIP) {
            Box::new(BufReader::new(MultiGzDecoder::new(plain)))
        } else {
            Box::new(plain)
        };
        let mut first_lines = Vec::new();
        let mut first_number = None;
        while first_number.is_none()
            && first_lines.len() <= FIRST_LINES_MAX
            && let Some(line) = read_line(&mut reader)?
        {
            first_number = line_number(&line);
            first_lines.push(line);
        }
        Ok(Self {
            path,
            reader,
            first_lines,
            first_number,
        })
    }

    /// Returns the first problem.
    fn check(mut self, check: &mut ChainCheck) -> io::Result<Option<String>> {
        check.begin_file();
        let rest = std::iter::from_fn(|| read_line(&mut self.reader).transpose());
        for line in self.first_lines.into_iter().map(Ok).chain(rest) {
            if let Err(broken) = check.add(&line?) {
                return Ok(Some(format!("{}: {broken}", self.path.display())));
            }
        }
        Ok(None)
    }
}

/// The next line without its line break.
fn read_line(reader: &mut impl BufRead) -> io::Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    if reader
        .take(LINE_BYTES_MAX + 1)
        .read_until(b'\n', &mut line)?
        == 0
    {
        return Ok(None);
    }
    line.pop_if(|last| *last == b'\n');
    if u64::try_from(line.len()).is_ok_and(|length| length > LINE_BYTES_MAX) {
        return Err(io::Error::other(
            "a line has more than 1 MiB, so this is not an audit log",
        ));
    }
    line.pop_if(|last| *last == b'\r');
    Ok(Some(line))
}

/// Exits with 1 if a line is missing or was changed.
pub(crate) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let mut files = Vec::new();
    for path in &arguments.files {
        files.push(LogFile::open(path).map_err(|error| Failure::file("read", path, &error))?);
    }
    files.sort_by_key(|file| file.first_number);
    let mut check = ChainCheck::default();
    let mut problem = None;
    for file in files {
        let path = file.path;
        let checked = file.check(&mut check);
        problem = checked.map_err(|error| Failure::file("read", path, &error))?;
        if problem.is_some() {
            break;
        }
    }
    let ok = problem.is_none();
    let lines = check.lines;
    let cut_off = check.cut_off;
    let lost = check.lost;
    let output = &invocation.output;
    if output.is_json() {
        output.object(&Checked {
            ok,
            lines,
            problem,
            cut_off,
            lost,
        })?;
    } else if let Some(problem) = problem {
        output.line(problem)?;
    } else {
        output.line(format_args!(
            "{lines} lines, none is missing or was changed"
        ))?;
        if cut_off > 0 || lost > 0 {
            output.line(format_args!(
                "the broker left {} unfinished and could not store {}, as after a crash or on a full disk",
                counted(cut_off, "line"),
                counted(lost, "event"),
            ))?;
        }
    }
    Ok(if ok { Exit::Done } else { Exit::Failed })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlong_line_is_refused() {
        let line = |bytes| read_line(&mut BufReader::new(io::repeat(b'x').take(bytes)));
        assert!(line(LINE_BYTES_MAX).is_ok());
        assert!(line(LINE_BYTES_MAX + 1).is_err());
    }
}
