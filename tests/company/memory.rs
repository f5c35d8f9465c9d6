//! The real memory of the brokers, and what their gauge says.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::net::SocketAddr;

use quorate_tests::https::Https;
use rustls::ClientConfig;

use crate::stalls::StallCounts;

pub(crate) const MIB: f64 = 1_048_576.0;

/// The anonymous resident memory, which a kernel without swap cannot reclaim. `None` if the process
/// has ended.
pub(crate) fn resident_bytes(pid: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let kib = status.split_once("RssAnon:")?.1.split_whitespace().next()?;
    Some(kib.parse::<u64>().unwrap() << 10)
}

/// The memory of the test's process, which has all clients.
pub(crate) fn load_bytes() -> u64 {
    resident_bytes(std::process::id()).unwrap()
}

/// `quorate_memory_bytes` of one broker, and its real memory at that moment.
#[derive(Default)]
pub(crate) struct Gauge {
    pub(crate) resident: u64,
    pub(crate) pools: BTreeMap<String, f64>,
    pub(crate) stalls: StallCounts,
}

impl Gauge {
    pub(crate) async fn scrape(
        tls: &ClientConfig,
        gateway: SocketAddr,
        pid: u32,
    ) -> io::Result<Self> {
        let mut http = Https::connect(gateway, tls).await?;
        let text = http.call("GET /metrics", "").await?;
        let series = text.lines().filter_map(|line| {
            line.strip_prefix("quorate_memory_bytes{pool=\"")?
                .split_once("\"} ")
        });
        let pools = series.map(|(pool, bytes)| (pool.to_owned(), bytes.parse().unwrap()));
        Ok(Self {
            resident: resident_bytes(pid)
                .ok_or_else(|| io::Error::other("the broker has ended"))?,
            pools: pools.collect(),
            stalls: StallCounts::parse(&text),
        })
    }

    pub(crate) fn sum(&self) -> f64 {
        self.pools.values().sum()
    }
}
