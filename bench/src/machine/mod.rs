//! Reads `/proc`: the machine, the processes of servers, and the resources that they use.

mod disk;
mod host;
mod process;
mod sockets;

pub(crate) use crate::machine::host::describe;
pub(crate) use crate::machine::process::{
    ProcessMonitor, Suspended, allow_open_files, kill, threads,
};
pub(crate) use crate::machine::sockets::{datagrams_sent, owners};
