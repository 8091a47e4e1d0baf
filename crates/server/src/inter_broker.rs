//! Communication with other nodes: outbound connections, and cluster discovery for `--join`.

pub(crate) mod join;
pub(crate) mod peers;
mod transport;
