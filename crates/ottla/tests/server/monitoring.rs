//! Logs, metrics, health probes and the console.

mod http;
mod logs;
