//! The operations of requests. Each is declared once, in `table`; brokers, clients and gateways
//! read it there.

mod declare;
mod table;

pub use declare::{OpEffect, OpSpec, Rpc};
pub use table::{ClientRequest, Op, rpc};
