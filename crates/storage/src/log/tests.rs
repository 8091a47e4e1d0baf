//! Scenario tests of [`Log`](super::Log).

mod append;
mod checkpoints;
mod corruption;
mod cost;
mod doubtful_batches;
mod flipped_bits;
mod flush;
mod holes;
mod inspect;
mod nonblocking;
mod open;
mod power_loss;
mod read;
mod removal;
mod scrub;
mod verify_on_read;
