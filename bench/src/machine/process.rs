//! Samples CPU time, memory, open files and disk space of processes.

use quorate_net::platform::is_linux;
use rustix::process::{Pid, Signal};

use crate::clock::MonotonicTime;
use crate::machine::disk::DiskGauge;
use crate::machine::{descriptors, portable};
use crate::schema::{Sample, Usage};

/// Takes samples of processes.
#[derive(Debug, Default)]
pub(crate) struct ProcessMonitor {
    watched: Vec<Watched>,
}

#[derive(Debug)]
struct Watched {
    name: String,
    pid: u32,
    samples: Vec<(MonotonicTime, Reading)>,
    disk: DiskGauge,
}

/// The values of one sample.
#[derive(Clone, Copy, Debug, Default)]
struct Reading {
    cpu_s: f64,
    rss_bytes: u64,
    files: u64,
    disk_bytes: u64,
}

impl ProcessMonitor {
    /// Adds a process.
    pub(crate) fn watch(&mut self, name: impl Into<String>, pid: u32) {
        self.watched.push(Watched {
            name: name.into(),
            pid,
            samples: Vec::new(),
            disk: DiskGauge::default(),
        });
    }

    /// Takes one sample of each process. A process that has ended keeps its earlier samples.
    pub(crate) fn sample(&mut self) {
        let now = MonotonicTime::now();
        for one in &mut self.watched {
            if let Some(reading) = Reading::of(one.pid, &mut one.disk) {
                one.samples.push((now, reading));
            }
        }
    }

    /// The current resident memory of all processes together.
    pub(crate) fn rss_bytes(&self) -> u64 {
        let readings = self
            .watched
            .iter()
            .filter_map(|process| cpu_and_memory(process.pid));
        readings.map(|(_, rss_bytes)| rss_bytes).sum()
    }

    /// The usage of each process, with times relative to `start`.
    pub(crate) fn usage(&self, start: MonotonicTime) -> Vec<Usage> {
        self.watched
            .iter()
            .filter_map(|process| process.usage(start))
            .collect()
    }
}

impl Watched {
    fn usage(&self, start: MonotonicTime) -> Option<Usage> {
        let (_, first) = self.samples.first()?;
        let (_, last) = self.samples.last()?;
        let sample = |(at, reading): &(MonotonicTime, Reading)| Sample {
            t_s: at.since(start).as_secs_f64(),
            cpu_s: reading.cpu_s - first.cpu_s,
            rss_bytes: reading.rss_bytes,
            files: reading.files,
            disk_bytes: reading.disk_bytes,
        };
        let rss = self.samples.iter().map(|(_, reading)| reading.rss_bytes);
        Some(Usage {
            name: self.name.clone(),
            pid: self.pid,
            cpu_s: last.cpu_s - first.cpu_s,
            rss_bytes: last.rss_bytes,
            rss_bytes_max: rss.max().unwrap_or_default(),
            files: last.files,
            series: self.samples.iter().map(sample).collect(),
        })
    }
}

impl Reading {
    fn of(pid: u32, disk: &mut DiskGauge) -> Option<Self> {
        let (cpu_s, rss_bytes) = cpu_and_memory(pid)?;
        let files = descriptors::count(pid);
        Some(Self {
            cpu_s,
            rss_bytes,
            files: u64::try_from(files).unwrap_or_default(),
            disk_bytes: disk.sample(pid),
        })
    }
}

/// Seconds of user and system time, and resident bytes.
fn cpu_and_memory(pid: u32) -> Option<(f64, u64)> {
    if !is_linux() {
        return portable::cpu_and_memory(pid);
    }
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (ticks, pages) = parse(&stat)?;
    let page = u64::try_from(rustix::param::page_size()).unwrap_or_default();
    let cpu_s = ticks as f64 / rustix::param::clock_ticks_per_second() as f64;
    Some((cpu_s, pages * page))
}

/// Ticks of user and system time, and resident pages. The process name before them may contain any
/// character.
fn parse(stat: &str) -> Option<(u64, u64)> {
    let (_, fields) = stat.rsplit_once(") ")?;
    let fields: Vec<_> = fields.split(' ').collect();
    let field = |at: usize| fields.get(at)?.parse::<u64>().ok();
    Some((field(11)? + field(12)?, field(21)?))
}

/// The id, the name and the CPU seconds of each thread of a process. Only Linux tells them.
pub(crate) fn threads(pid: u32) -> Vec<(u32, String, f64)> {
    if !is_linux() {
        return Vec::new();
    }
    let tasks = std::fs::read_dir(format!("/proc/{pid}/task"));
    let thread = |task: std::fs::DirEntry| {
        let stat = std::fs::read_to_string(task.path().join("stat")).ok()?;
        let (id, name) = stat.rsplit_once(") ")?.0.split_once(" (")?;
        let cpu_s = parse(&stat)?.0 as f64 / rustix::param::clock_ticks_per_second() as f64;
        Some((id.parse().ok()?, name.to_owned(), cpu_s))
    };
    tasks
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(thread)
        .collect()
}

/// Sends SIGKILL to a process.
pub(crate) fn kill(pid: u32) -> std::io::Result<()> {
    send(pid, Signal::KILL)
}

/// A process that is suspended until this value is dropped.
#[derive(Debug)]
pub(crate) struct Suspended(u32);

impl Suspended {
    pub(crate) fn new(pid: u32) -> std::io::Result<Self> {
        send(pid, Signal::STOP).map(|()| Self(pid))
    }
}

impl Drop for Suspended {
    fn drop(&mut self) {
        // Fails only if the process has ended.
        let _ = send(self.0, Signal::CONT);
    }
}

fn send(pid: u32, signal: Signal) -> std::io::Result<()> {
    let pid = i32::try_from(pid)
        .ok()
        .and_then(Pid::from_raw)
        .ok_or(std::io::ErrorKind::InvalidInput)?;
    Ok(rustix::process::kill_process(pid, signal)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stat_is_parsed_behind_any_process_name() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 100 0 0 0 30 12 0 0 20 0 3 0 100 999 256 18446744073709551615";
        assert_eq!(parse(stat), Some((42, 256)));
    }

    #[test]
    fn usage_has_memory_and_files_of_this_process() {
        let mut processes = ProcessMonitor::default();
        processes.watch("me", std::process::id());
        processes.sample();
        processes.sample();
        let usage = processes.usage(MonotonicTime::now());
        assert!(usage[0].rss_bytes > 100_000 && usage[0].files > 0);
        assert_eq!(usage[0].series.len(), 2);
    }
}
