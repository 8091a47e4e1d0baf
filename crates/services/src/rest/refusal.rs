//! The reasons why none of the records of a request is sent to a leader.
//!
//! A request fails at its first invalid record. A [stream](super::stream) continues without the invalid
//! ones, so it needs all of them from one pass.

use std::mem;

use ottla_registry::api::ApiError;

use super::delivery::MESSAGE_SIZE_MAX;

/// The error of a request of which nothing has been written.
pub(super) enum Refusal {
    /// An error that no single record causes.
    Request(ApiError),
    /// The index and the error of at least one invalid record. Other records may fail a later step.
    Records(Vec<(usize, ApiError)>),
}

impl From<ApiError> for Refusal {
    fn from(error: ApiError) -> Self {
        Self::Request(error)
    }
}

impl From<Refusal> for ApiError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Request(error) => error,
            Refusal::Records(mut errors) => {
                let (index, error) = errors.swap_remove(0);
                Self { message: format!("record {index}: {error}"), ..error }
            }
        }
    }
}

/// The invalid records that a step looks for.
#[derive(Clone, Copy)]
pub(super) enum Search {
    First,
    All,
}

/// The invalid records that one step has found.
pub(super) struct InvalidRecords {
    search: Search,
    errors: Vec<(usize, ApiError)>,
}

impl InvalidRecords {
    pub const fn new(search: Search) -> Self {
        Self { search, errors: Vec::new() }
    }

    pub const fn is_empty(&self) -> bool {
        self.errors.is_empty()
    }

    /// Adds the error of the record at `index`. Errors: the step must stop.
    pub fn add(&mut self, index: usize, error: &ApiError) -> Result<(), Refusal> {
        // An outage or a lack of memory is no verdict on the record.
        if error.status() == 429 || error.status() >= 500 {
            self.finish()?;
            return Err(Refusal::Request(error.clone()));
        }

        match self.search {
            Search::First => Err(Refusal::Records(vec![(index, error.clone())])),
            Search::All => {
                let message = &error.message[..error.message.floor_char_boundary(MESSAGE_SIZE_MAX)];
                self.errors.push((index, ApiError { code: error.code, message: message.to_owned() }));
                Ok(())
            }
        }
    }

    /// Errors: the step has found an invalid record.
    pub fn finish(&mut self) -> Result<(), Refusal> {
        if self.is_empty() { Ok(()) } else { Err(Refusal::Records(mem::take(&mut self.errors))) }
    }
}
