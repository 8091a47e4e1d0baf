//! The writer that copies a topic to an Iceberg table (docs/decisions/0092).

pub mod row;
