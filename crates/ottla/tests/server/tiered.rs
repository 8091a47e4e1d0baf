//! Tiered storage on a directory and on a real S3 server.

mod contract;
mod faults;
mod fixture;
mod monitoring;
mod proxy;
mod records;
mod start;
