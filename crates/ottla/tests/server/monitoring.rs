//! Logs, metrics, health probes and the console.

mod http;
mod login;
mod logs;
