//! The errors of the API. Source: Confluent Schema Registry's error codes.

use serde_json::json;

use super::Response;
use crate::schema::Fault;
use crate::workers::WorkError;

/// The `error_code` of a response. Its first three digits are the HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names say it")]
pub enum Code {
    BadRequest = 400,
    Forbidden = 40301,
    NotFound = 404,
    SubjectNotFound = 40401,
    VersionNotFound = 40402,
    SchemaNotFound = 40403,
    SubjectSoftDeleted = 40404,
    SubjectNotSoftDeleted = 40405,
    VersionSoftDeleted = 40406,
    VersionNotSoftDeleted = 40407,
    ConfigNotFound = 40408,
    ModeNotFound = 40409,
    MethodNotAllowed = 405,
    Incompatible = 409,
    Unprocessable = 422,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidLevel = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    StillReferenced = 42206,
    IdMismatch = 42207,
    InvalidSubject = 42208,
    TooLarge = 42209,
    InvalidRuleSet = 42210,
    TooManyRequests = 429,
    Store = 50001,
    Timeout = 50002,
    Forwarding = 50003,
    SafeMode = 50390,
    Unavailable = 503,
}

impl Code {
    /// Returns the error with this code.
    pub fn error(self, message: impl Into<String>) -> ApiError {
        ApiError { code: self as u32, message: message.into() }
    }
}

/// A failed request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    /// The value of a [`Code`], or an HTTP status.
    pub code: u32,
    /// The cause, and if possible the remedy.
    pub message: String,
}

impl ApiError {
    /// Returns the HTTP status.
    #[must_use]
    pub const fn status(&self) -> u16 {
        (if self.code < 1_000 { self.code } else { self.code / 100 }) as u16
    }

    pub(super) fn no_subject(subject: &str) -> Self {
        Code::SubjectNotFound.error(format!("Subject '{subject}' not found."))
    }
}

impl From<Fault> for ApiError {
    fn from(fault: Fault) -> Self {
        if fault.is_limit {
            Code::TooLarge.error(format!("The schema is too large or too complex: {fault}"))
        } else {
            Code::InvalidSchema.error(format!("Invalid schema: {fault}"))
        }
    }
}

impl From<WorkError> for ApiError {
    fn from(error: WorkError) -> Self {
        match error {
            WorkError::Schema(fault) | WorkError::Input(fault) => fault.into(),
            WorkError::Unavailable(reason) => Code::Unavailable.error(reason),
        }
    }
}

impl From<ApiError> for Response {
    fn from(error: ApiError) -> Self {
        Self {
            status: error.status(),
            body: json!({ "error_code": error.code, "message": error.message }).to_string(),
        }
    }
}
