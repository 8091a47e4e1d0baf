//! Tests of the coordinators, through their inputs and effects.

mod delay;
mod group;
mod host;
mod script;
mod share_partition;
mod share_state;
mod transaction;
