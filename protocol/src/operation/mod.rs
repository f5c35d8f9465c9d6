//! The operations of requests. Each is declared once, in `table`; brokers, clients and gateways read it there.

mod declare;
mod table;

pub use declare::OpEffect;
pub use declare::OpSpec;
pub use declare::Rpc;
pub use table::ClientRequest;
pub use table::Op;
pub use table::rpc;
