//! The error code and message that a response carries for a rejected request.

use ottla_protocol::error::ErrorCode;

/// An error for a request, or for one item of it.
///
/// Source: Kafka `ApiError`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} ({})", .message.as_deref().unwrap_or(.code.message()), .code.name())]
pub struct ApiError {
    /// The error code, never [`ErrorCode::NONE`].
    pub code: ErrorCode,
    /// The error message, or `None` to use the default message of `code`.
    pub message: Option<String>,
}

impl ApiError {
    /// Creates an error with a custom message.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: Some(message.into()) }
    }

    /// Returns the message to send: the custom one, or else the default message of the code.
    #[must_use]
    pub fn text(&self) -> &str {
        self.message.as_deref().unwrap_or(self.code.message())
    }

    /// Creates an `INVALID_REQUEST` error with a custom message.
    pub fn invalid_request(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::INVALID_REQUEST, message)
    }

    /// Creates an `INVALID_CONFIG` error with a custom message.
    pub fn invalid_config(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::INVALID_CONFIG, message)
    }
}

impl From<ErrorCode> for ApiError {
    /// Creates an error with the default message of `code`.
    fn from(code: ErrorCode) -> Self {
        Self { code, message: None }
    }
}

/// Converts a result into the `error_code` and `error_message` fields of a response.
#[must_use]
pub fn code_and_message(result: &Result<(), ApiError>) -> (i16, Option<String>) {
    match result {
        Ok(()) => (ErrorCode::NONE.into(), None),
        Err(error) => (error.code.into(), Some(error.text().to_string())),
    }
}
