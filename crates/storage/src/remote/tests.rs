//! Tests of copies and reads against the simulated store.
