//! Reports a broker's state to systemd, for a service of `Type=notify`.

use std::convert::Infallible;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;
use std::{env, fmt, future, io};

use crate::process::platform::abstract_address;

/// How long systemd waits for a broker that is not ready. The other brokers may be down, and
/// booting the machine must not wait for them.
const START_MAX: Duration = Duration::from_secs(5);
/// How long a message may wait for space in the socket of systemd.
const SEND_MAX: Duration = Duration::from_secs(1);

/// The connection to systemd, if it waits for messages.
#[derive(Debug, Default)]
pub(crate) struct SystemdNotifier {
    socket: Option<(UnixDatagram, SocketAddr)>,
    /// `WatchdogSec` of the service: systemd kills a broker that sends no heartbeat for this long.
    watchdog: Option<Duration>,
}

impl SystemdNotifier {
    /// Uses the socket that `NOTIFY_SOCKET` names.
    pub(crate) fn of_environment() -> Self {
        let socket = env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty());
        let socket = socket.and_then(|name| match open(&name) {
            Ok(socket) => Some(socket),
            Err(error) => {
                tracing::warn!(socket = %name.display(), %error, "cannot use the socket in NOTIFY_SOCKET");
                None
            }
        });
        let watchdog = env::var("WATCHDOG_USEC")
            .ok()
            .and_then(|micros| micros.parse().ok());
        Self {
            socket,
            watchdog: watchdog.map(Duration::from_micros),
        }
    }

    /// The broker accepts clients. From now on systemd waits for heartbeats: see [`Self::watch`].
    pub(crate) fn ready(&self, status: impl fmt::Display) {
        self.started(status, self.watchdog);
    }

    fn started(&self, status: impl fmt::Display, watchdog: Option<Duration>) {
        let mut message = format!("READY=1\nSTATUS={status}");
        if let Some(time) = watchdog {
            message.push_str(&format!("\nWATCHDOG_USEC={}", time.as_micros()));
        }
        self.send(&message);
    }

    /// Sends heartbeats while the broker is live. Never returns.
    pub(crate) async fn watch(&self, works: impl Fn() -> bool) -> Infallible {
        let Some(time) = self.watchdog.filter(|time| !time.is_zero()) else {
            future::pending().await
        };
        loop {
            if works() {
                self.send("WATCHDOG=1");
            }
            tokio::time::sleep(time / 3).await;
        }
    }

    /// The broker is shutting down.
    pub(crate) fn stopping(&self) {
        self.send("STOPPING=1\nSTATUS=shutting down");
    }

    /// Reports the service as started if the broker is not ready after [`START_MAX`]. Never
    /// returns.
    pub(crate) async fn report_long_start(&self) -> Infallible {
        tokio::time::sleep(START_MAX).await;
        // Recovery may take long, and a restart would start it over.
        let status = "not ready: recovering its data or waiting for other brokers; see the log";
        self.started(status, self.watchdog.map(|_| Duration::ZERO));
        future::pending().await
    }

    fn send(&self, message: &str) {
        let Some((socket, address)) = &self.socket else {
            return;
        };
        if let Err(error) = socket.send_to_addr(message.as_bytes(), address) {
            tracing::warn!(%error, "cannot notify systemd of the broker's state");
        }
    }
}

/// `name` is a path, or an abstract name after `@`.
fn open(name: &OsStr) -> io::Result<(UnixDatagram, SocketAddr)> {
    let address = match name.as_bytes() {
        [b'@', name @ ..] => abstract_address(name)?,
        _ => SocketAddr::from_pathname(name)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(SEND_MAX))?;
    Ok((socket, address))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn notifier(name: &OsStr) -> SystemdNotifier {
        SystemdNotifier {
            socket: open(name).ok(),
            watchdog: None,
        }
    }

    fn received(socket: &UnixDatagram) -> String {
        socket.set_read_timeout(Some(SEND_MAX)).unwrap();
        let mut buffer = [0; 256];
        let length = socket.recv(&mut buffer).unwrap();
        String::from_utf8(buffer[..length].to_vec()).unwrap()
    }

    #[test]
    fn message_arrives_at_a_path_and_an_abstract_name() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("notify");
        let socket = UnixDatagram::bind(&path).unwrap();
        notifier(path.as_os_str()).ready("serves");
        assert_eq!(received(&socket), "READY=1\nSTATUS=serves");

        let name = format!("quorate-notify-{}", std::process::id());
        let address = abstract_address(name.as_bytes()).unwrap();
        let socket = UnixDatagram::bind_addr(&address).unwrap();
        notifier(OsStr::new(&format!("@{name}"))).stopping();
        assert!(received(&socket).starts_with("STOPPING=1\n"));
    }

    #[test]
    fn unusable_socket_is_harmless() {
        let long = "x".repeat(200);
        assert!(open(OsStr::new(&long)).is_err());
        SystemdNotifier::default().stopping();
        notifier(OsStr::new("/none/notify")).ready("serves");
    }
}
