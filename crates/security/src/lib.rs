//! Key stores, TLS and JAAS entries, configured with Kafka's keys. The client and the server share them.

mod configs;
pub mod http;
pub mod jaas;
mod java_regex;
pub mod json;
pub mod jvm;
pub mod kerberos;
pub mod text_file;
pub mod tls;

pub use configs::{Config, Configs};
