//! Tests against golden files that Apache Kafka and other clients wrote. The files, and the programs that
//! generate them, are in this directory.

mod records;
mod validation;
